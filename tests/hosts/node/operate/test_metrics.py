"""The metrics of real hosts with TLS follow the conventions, and match the release and the
examples.
"""

import asyncio
import json
import re
import subprocess
import sys
from contextlib import AsyncExitStack
from urllib.request import Request, urlopen

import pytest

import quorate
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.server import metric_names
from quorate.hosts.server.metrics import help_texts
from tests.certificates import dev_certificates
from tests.promtool import promtool
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

EXAMPLES = ROOT / "examples" / "operate"
COUNTERS = {f"{name}_total" for name in metric_names.COUNTS - {"quorate_wire_refused"}}


class Echo(quorate.Agent):
    @quorate.options(goal=quorate.within(ms=60_000))
    async def ping(self):
        return 1


def get(host, query=""):
    headers = {"X-Prometheus-Scrape-Timeout-Seconds": "10"}
    with urlopen(Request(f"http://{host.admin_address}/metrics{query}", headers=headers)) as answer:
        return answer.read().decode()


def types(pages):
    return dict(re.findall(r"^# TYPE (\w+) (\w+)", "".join(pages), flags=re.MULTILINE))


def names_in(text):
    return set(re.findall(r"\bquorate_\w+", text))


def documented_names():
    manual = (ROOT / "docs/reference/monitoring.md").read_text()
    pages = (
        (EXAMPLES / "alerts.yml").read_text(),
        str(json.loads((EXAMPLES / "grafana.json").read_text())),
        manual.partition("\n## Metrics\n")[2].partition("### Failures")[0],
        (ROOT / "docs/guide/monitoring.md").read_text(),
    )
    assert all(map(names_in, pages))
    return names_in(" ".join(pages))


def report_balancer_moves(host):
    """Add the counters that appear only after the balancer has moved an agent."""
    original = host.statistics

    def statistics():
        values = original()
        moved = values["agents"]["placing"]["balancer"]["moved"]
        moved.update(draining=1, quota=1, hot=1, uneven=1)
        return values

    host.statistics = statistics


async def scrape_busy_hosts(folder):
    peers = dict(zip("abc", free_addresses(3), strict=True))
    patient = {"timeout_s": 120, "leader_wait_s": 120, "agent_lease_s": 60}
    async with AsyncExitStack() as stack:
        hosts = []
        for id_, files in dev_certificates(folder, peers).items():
            tls = quorate.TlsFiles(str(files.cert), str(files.key), str(files.ca))
            where = {"data": folder / id_, "peers": peers, "admin": "127.0.0.1:0"}
            hosts.append(quorate.Host(id_, tls=tls, **where, **patient))
            await hosts[-1].start()
            stack.push_async_callback(hosts[-1].kill)
        a = hosts[0]
        await a.ready(120)
        a.agents.register(Echo)
        await a.agents.ready(120)
        await a.agents.get(Echo, "echo").options(retry=20).ping()
        await a.store("carts", consistency="eventual").put("ann", 1, retry=20)
        await a.queue("ocr").put(1, retry=20)
        await a.snapshot()
        a.cache("prices")
        report_balancer_moves(a)
        # A scrape job that was set up for 0.4.0 may have this parameter.
        pages = [await asyncio.to_thread(get, a, "?names=current")]
        for _ in range(60):  # some are there only on a leader, or once peers have been heard
            await asyncio.sleep(1)  # tidy-ok: as a scraper does
            pages += [await asyncio.to_thread(get, host) for host in hosts]
            if COUNTERS | documented_names() <= names_in("".join(pages)):
                break
        return pages


@pytest.fixture(scope="module")
def scraped(tmp_path_factory):
    return asyncio.run(scrape_busy_hosts(tmp_path_factory.mktemp("metrics")))


def test_the_names_keep_the_conventions(scraped):
    found = types(scraped)
    assert not [name for name in found if {"s", "ms", "mb", "a", "b", "c"} & set(name.split("_"))]
    assert all(name.endswith("_total") == (kind == "counter") for name, kind in found.items())
    assert "untyped" not in found.values()
    assert not COUNTERS - found.keys()
    for what in ("commit", "sync", "read", "ask"):
        assert re.search(rf'quorate_{what}_seconds_count{{host="a"}} [1-9]', scraped[0])


def test_every_metric_has_a_description(scraped):
    shown = dict(re.findall(r"^# HELP (quorate_\w+) (.*)", "".join(scraped), re.M))
    assert shown.keys() - help_texts().keys() == set(), "add them to metric_descriptions.toml"
    assert len(shown) > 300
    assert all(text == help_texts()[name] != name.replace("_", " ") for name, text in shown.items())


def test_things_are_labels_and_units_are_converted():
    wire = {"heard": {"b-1": {"bytes": 1}, "b.1": {"bytes": 2}}, "refused": {"busy": 3}}
    statistics = {"wire": wire, "rtt_ms": 500, "process_mb": 2}
    assert list(metric_names.current(statistics)) == [
        ("quorate_wire_heard_bytes_total", (("peer", "b-1"),), 1),
        ("quorate_wire_heard_bytes_total", (("peer", "b.1"),), 2),
        ("quorate_wire_refused_total", (("reason", "busy"),), 3),
        ("quorate_rtt_seconds", (), 0.5),
        ("quorate_process_bytes", (), 2 << 20),
    ]


def test_every_metric_that_alerts_board_and_manual_name_is_there(scraped):
    assert not documented_names() - names_in("".join(scraped))


def test_every_alert_has_its_test():
    alerts = set(re.findall(r"alert: (\w+)", (EXAMPLES / "alerts.yml").read_text()))
    assert alerts == set(
        re.findall(r"alertname: (\w+)", (EXAMPLES / "alerts_test.yml").read_text())
    )


def test_promtool_has_no_remark(scraped):
    for text in (scraped[0], *scraped[-3:]):
        promtool("check", "metrics", input=text)


def test_the_manual_lists_every_alert():
    alerts = re.findall(r"alert: (\w+)", (EXAMPLES / "alerts.yml").read_text())
    manual = (ROOT / "docs/reference/monitoring.md").read_text()
    assert re.findall(r"`(Quorate\w+)`", manual.partition("\n## Alerts\n")[2]) == alerts


def test_importing_the_api_parses_no_toml():
    modules = "quorate.hosts.server.metrics, quorate.hosts.server.openapi"
    program = f"import tomllib; del tomllib.loads; import {modules}"
    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True)
