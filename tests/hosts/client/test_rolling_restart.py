"""A host that stops in order, leaves or is removed causes no errors for its clients."""

import asyncio
import logging
from typing import Any

import aiohttp
import pytest

import quorate
from quorate.hosts.client.dial import Dialler, usable_peers
from quorate.hosts.node.membership.client_redirect import admin_address
from quorate.hosts.server.server import AdminServer
from tests.certificates import dev_certificates
from tests.hosts.client.cluster_support import (
    PATIENT,
    Item,
    Line,
    Shop,
    hosts,
    ports,
    scenario,
    served,
    signs,
    until,
)
from tests.hosts.client.rolling_restart_support import Slow, load, progress, slow_agent
from tests.hosts.server.real_hosts import patch_global

pytestmark = pytest.mark.processes


async def restart(cluster: quorate.Cluster, host_id: str) -> None:
    admin = cluster.hosts[host_id].admin_address
    await cluster.stop_host(host_id)
    host = await cluster.restart(host_id, admin=admin)
    host.agents.register(Shop)
    await host.agents.ready(60)


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [1, 3, 5])
@scenario
async def test_a_rolling_restart_causes_no_error(size: int) -> None:
    async with hosts(size, agent_lease_s=60 if size > 1 else 3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Shop)
        async with quorate.connect(ports(cluster), **PATIENT) as client, client.lock("held"):
            async with load(client) as rounds:
                run = await client.runs.start(client.agents.get(Shop, "shop").order("tea"))
                waiting = asyncio.ensure_future(run)
                for _ in range(size):
                    await restart(cluster, client.statistics()["host"])
                    await progress(rounds)
            await run.send("count", 2)
            assert await waiting == Item("tea", 2)
            assert client.statistics()["connections_total"] > size


@pytest.mark.parametrize("how", ["leave", "remove"])
@scenario
async def test_a_client_that_named_one_host_goes_on_when_that_host_is_removed(how: str) -> None:
    async with hosts(3) as cluster:
        a, b = cluster.hosts["a"], cluster.hosts["b"]
        async with quorate.connect(a.admin_address, **PATIENT) as client, load(client):
            await (a.leave() if how == "leave" else b.members.remove("a", timeout=60))
            await until(lambda: client.statistics()["host"] in ("b", "c"))


@scenario
async def test_a_write_goes_on_after_a_removal_without_warning() -> None:
    async with hosts(3) as cluster:
        a, b = cluster.hosts["a"], cluster.hosts["b"]
        async with quorate.connect(ports(cluster), **PATIENT) as client:
            await b.members.remove("a", force=True)
            await until(a.runtime.group.is_removed)
            assert await client.kv.increment("n") == 1


@scenario
async def test_slow_calls_are_answered_while_new_ones_use_the_next_host() -> None:
    async with hosts(3) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        await slow_agent(cluster)
        slow = client.agents.get(Slow, "slow")
        words = aiter(slow.words())
        assert await anext(words) == "first"
        answer = asyncio.ensure_future(slow.answer())
        await until(lambda: "client: agents.ask" in served())
        stopping = asyncio.create_task(cluster.stop_host("a"))
        await until(lambda: client.statistics()["host"] == "b")
        assert await client.kv.increment("n") == 1
        assert not stopping.done()
        signs["go"].set()
        assert ([word async for word in words], await answer) == (["last"], "done")
        await stopping


@pytest.mark.parametrize("bug", [False, True])
@scenario
async def test_a_call_that_outlasts_the_grace_period_is_cut_off(
    bug: bool, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def no_drain(*_: Any) -> None: ...

    if bug:
        monkeypatch.setattr(AdminServer, "drain", no_drain)
    async with hosts(3, client_grace_s=0.2) as cluster:
        await slow_agent(cluster)
        async with quorate.connect(ports(cluster), **PATIENT) as client:
            answer = asyncio.ensure_future(client.agents.get(Slow, "slow").answer())
            await signs["asked"].wait()
            await cluster.stop_host("a")
            with pytest.raises(quorate.OutcomeUnknown) as raised:
                await answer
            signs["go"].set()
    assert ("left before it answered" in str(raised.value)) != bug
    assert ("still open after 0.2 s" in caplog.text) != bug


@scenario
async def test_http_requests_in_flight_are_answered_and_watches_end_cleanly() -> None:
    async with hosts(3) as cluster, aiohttp.ClientSession() as http:
        await slow_agent(cluster)
        base = f"http://{cluster.hosts['a'].admin_address}/v1"
        watch = await http.get(f"{base}/watch")
        url = f"{base}/agents/slow/call?timeout=60"
        asking = asyncio.ensure_future(http.post(url, json={"method": "answer"}))
        await signs["asked"].wait()
        stopping = asyncio.create_task(cluster.stop_host("a"))
        assert (await watch.read()).startswith(b": watching")
        assert not stopping.done()
        signs["go"].set()
        response = await asking
        assert (response.status, response.headers["Connection"]) == (200, "close")
        assert "done" in await response.text()
        await stopping


@pytest.mark.parametrize("kind", ["tls", "wildcard"])
@scenario
async def test_other_hosts_are_found_with_a_token(
    kind: str, tmp_path: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings: dict[str, Any] = {"admin_token": "x" * 24}
    options: dict[str, Any] = {"token": "x" * 24, **PATIENT}
    if kind == "tls":
        files = dev_certificates(tmp_path, ["localhost"])["localhost"]
        tls = quorate.TlsFiles(str(files.cert), str(files.key))
        settings, options["ca"] = settings | {"admin": "localhost:0", "admin_tls": tls}, files.ca
    else:  # as if it listened on all interfaces
        patch_global(monkeypatch, "is_wildcard", lambda name: True)
    async with hosts(3, **settings) as cluster:
        a = cluster.hosts["a"]
        await until(lambda: admin_address(a.runtime, "b"))
        async with quorate.connect(a.admin_address, **options) as client:
            await cluster.stop_host("a")
            assert await client.kv.increment("n") == 1


@pytest.mark.parametrize("why", ["a proxy", "discover=False"])
@scenario
async def test_a_client_keeps_to_its_addresses(why: str, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "quorate.client")
    async with hosts(3) as cluster, Line(cluster.hosts["a"]) as line:
        direct = why == "discover=False"
        address = cluster.hosts["a"].admin_address if direct else line.address
        async with quorate.connect(address, discover=not direct, **PATIENT) as client:
            await client.kv.put("k", 1)
            await cluster.stop_host("a")
            await line.cut()
            with pytest.raises(quorate.Timeout):
                await client.kv.get("k", timeout=0.5)
    assert caplog.text.count("connected to host") == 1


@scenario
async def test_a_new_client_skips_a_stalled_host_for_one_that_it_announces() -> None:
    async with hosts(3) as cluster:
        a = cluster.hosts["a"]
        await until(lambda: admin_address(a.runtime, "b"))
        a.runtime.group.stalled = "its disk hangs"
        for discover, wanted in ((True, {"b", "c"}), (False, {"a"})):
            dialler = Dialler(a.admin_address, None, None, 10.0, discover)
            try:
                connection = await dialler.find(0)
                assert connection.host_id in wanted
                assert connection.serves == discover
            finally:
                await dialler.close()


def test_the_token_goes_to_no_peer_with_less_protection() -> None:
    announced = ["https://b:1", "c:2", "127.0.0.1:3", "https://localhost:4", "no address"]
    for tls, local, wanted in ((True, False, [1]), (False, False, [1, 2]), (True, True, [1, 4])):
        assert [one.port for one in usable_peers(announced, tls=tls, local=local)] == wanted


def test_bad_settings_are_refused(tmp_path: Any) -> None:
    with pytest.raises(quorate.ConfigError, match="client_grace_s"):
        quorate.Host("a", data=tmp_path, client_grace_s=0)
    with pytest.raises(quorate.ConfigError, match="discover="):
        quorate.connect(discover="no")
