"""A real Prometheus evaluates the example alerts on series from a virtual cluster."""

import asyncio
import re
import subprocess

import pytest
import yaml

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.cluster import run as run_virtual
from quorate.core.tasks import cancel_and_wait
from tests.hosts.agents.runs.hosts import pause
from tests.hosts.operate.scrapes import Scraper
from tests.hosts.test_disk_reserve import FULL, set_free
from tests.live.examples_support import EXAMPLES
from tests.prometheus import STEP_S, program, prometheus

pytestmark = pytest.mark.processes

NAMES = set(re.findall(r"quorate_\w+", (EXAMPLES / "operate/alerts.yml").read_text()))
CASES = yaml.safe_load((EXAMPLES / "operate/alerts_test.yml").read_text())["tests"]
STOP_S = 45
START_S = 70


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with prometheus(tmp_path_factory.mktemp("prometheus")) as started:
        yield started


def recorded(scenario, names):
    """Return the series of the named hosts during a scenario, and the time of the last scrape."""
    scraper, closed = Scraper(), set()

    async def record():
        async with VirtualCluster.local(len(names)) as cluster:

            def targets():
                return {name: None if name in closed else cluster.hosts[name] for name in names}

            await cluster.hosts["a"].kv.put("key", 1)
            scraping = asyncio.create_task(scraper.record(targets, NAMES, STEP_S))
            await scenario(cluster, closed)
            assert not scraping.done(), scraping.exception()
            await cancel_and_wait([scraping])

    run_virtual(record())
    return scraper.series, max(map(max, scraper.series.values()))


@pytest.mark.parametrize("names", ["abc", "abcde"])
def test_a_slow_rolling_restart_fires_no_alert(server, names):
    async def restart_each(cluster, closed):
        for name in names:
            host = cluster.hosts[name]
            await host.transfer_leadership(name, retry=20)  # each restart needs an election
            while not await host.ok_to_stop(name):
                await pause(1)
            closed.add(name)
            await host.stop()
            await pause(STOP_S + START_S)
            await cluster.restart(name)
            closed.remove(name)
        await pause(60)

    series, end_s = recorded(restart_each, names)
    # Some host is reported for longer than the 5 minutes of the warning, but no single one is.
    absent = [
        samples
        for labels, samples in series.items()
        if ("level", "warning") in labels and dict(labels)["member"]
    ]
    assert len({at_s for samples in absent for at_s in samples if samples[at_s]}) * STEP_S > 300
    assert server.alerts(series, end_s) == {}


def test_refused_writes_are_critical_and_a_lost_host_is_a_warning(server):
    async def lose_a_host_and_fill_the_disks(cluster, closed):
        closed.add("c")
        await cluster.kill("c")
        await pause(250)
        await set_free(cluster, FULL, "ab")
        with pytest.raises(quorate.StorageFull):
            await cluster.hosts["a"].kv.put("key", 2)
        await pause(100)

    firing = server.alerts(*recorded(lose_a_host_and_fill_the_disks, "abc"))
    shown = ("alertname", "severity", "kind", "member")
    assert {tuple(map(alert.get, shown)) for alerts in firing.values() for alert in alerts} == {
        ("QuorateHostDown", "warning", None, None),
        ("QuorateHealthWarning", "warning", "down", "c"),
        ("QuorateHealthCritical", "critical", "no_space", None),
    }


def seconds(duration):
    return int(duration[:-1]) * {"m": 60, "h": 3600}[duration[-1]]


def expand(series, interval_s):
    """Convert a series from the notation of `promtool test rules`."""
    name, _, labels = series["series"].partition("{")
    values = []
    for first, step, times in re.findall(r"(\d+)(?:\+(\d+))?x(\d+)", series["values"]):
        values += [int(first) + int(step or 0) * at for at in range(int(times) + 1)]
    samples = {at * interval_s: value for at, value in enumerate(values)}
    return (("__name__", name), *re.findall(r'(\w+)="(.*?)"', labels)), samples


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["alert_rule_test"][0]["alertname"])
def test_each_alert_fires_only_during_its_fault(server, case):
    series = dict(expand(series, seconds(case["interval"])) for series in case["input_series"])
    checks = case["alert_rule_test"]
    firing = server.alerts(series, seconds(checks[-1]["eval_time"]))
    for check in checks:
        name = {"alertname": check["alertname"]}
        alerts = firing.get(seconds(check["eval_time"]), [])
        assert [alert for alert in alerts if name.items() <= alert.items()] == [
            name | alert["exp_labels"] for alert in check.get("exp_alerts", [])
        ]


def test_promtool_passes_the_same_cases_with_their_summaries():
    words = [program("promtool"), "test", "rules", "alerts_test.yml"]
    subprocess.run(words, cwd=EXAMPLES / "operate", check=True)
