"""`promtool` evaluates the example alerts on series from a virtual cluster."""

import asyncio
import re

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.cluster import run as run_virtual
from quorate.core.system.tasks import cancel_and_wait
from tests.hosts.node.operate.scrapes import Scraper
from tests.hosts.runs.hosts import pause
from tests.hosts.test_disk_reserve import FULL, set_free
from tests.live.examples_support import EXAMPLES
from tests.promtool import STEP_S, assert_fired, promtool

pytestmark = pytest.mark.processes

NAMES = set(re.findall(r"quorate_\w+", (EXAMPLES / "operate/alerts.yml").read_text()))
STOP_S = 45
START_S = 70


def recorded(scenario, names):
    """Return the series of the named hosts during a scenario."""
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
    return scraper.series


@pytest.mark.heavy_if(lambda names: len(names) == 5)
@pytest.mark.parametrize("names", ["abc", "abcde"])
def test_a_slow_rolling_restart_fires_no_alert(tmp_path, names):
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

    series = recorded(restart_each, names)
    # Some host is reported for longer than the 5 minutes of the warning, but no single one is.
    absent = [
        samples
        for labels, samples in series.items()
        if ("level", "warning") in labels and dict(labels)["member"]
    ]
    assert len({at_s for samples in absent for at_s in samples if samples[at_s]}) * STEP_S > 300
    assert_fired(series, [], tmp_path)


def test_refused_writes_are_critical_and_a_lost_host_is_a_warning(tmp_path):
    async def lose_a_host_and_fill_the_disks(cluster, closed):
        closed.add("c")
        await cluster.kill("c")
        await pause(250)
        await set_free(cluster, FULL, "ab")
        with pytest.raises(quorate.StorageFull):
            await cluster.hosts["a"].kv.put("key", 2)
        await pause(100)

    expected = [
        ("QuorateHostDown", "warning", "", ""),
        ("QuorateHealthWarning", "warning", "down", "c"),
        ("QuorateHealthCritical", "critical", "no_space", ""),
    ]
    assert_fired(recorded(lose_a_host_and_fill_the_disks, "abc"), expected, tmp_path)


def test_each_alert_fires_only_during_its_fault():
    promtool("test", "rules", "alerts_test.yml", cwd=EXAMPLES / "operate")
