"""The server and its API, tried on a real Toxiproxy: every call, every toxic, a hung server."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from quorate.chaos.live.toxiproxy.api import Proxy, Toxic, ToxiproxyError, ToxiproxyHung
from quorate.chaos.live.toxiproxy.find import VERSION, ToxiproxyMissing
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer
from tests.chaos.live.toxiproxy.conftest import echo, halt
from tests.chaos.live.toxiproxy.support import SOON_S, create_proxy, dialled, rest_of, say

Scenario = Callable[[ToxiproxyServer, str], Awaitable[None]]


def run_with_server(scenario: Scenario, binary: Path) -> None:
    """Run a scenario with a server and a service."""

    async def run() -> None:
        async with asyncio.timeout(300), echo() as upstream, ToxiproxyServer(binary) as server:
            await scenario(server, upstream)

    asyncio.run(run())


pytestmark = [
    pytest.mark.processes,
    pytest.mark.runner(run=run_with_server, forward=["toxiproxy_binary"]),
]


async def test_proxies_live_and_die(
    server: ToxiproxyServer, upstream: str, /, toxiproxy_binary: Path
) -> None:
    api = server.api
    assert await api.version() == VERSION
    made = await create_proxy(api, "a~b", upstream)
    assert made.enabled and not made.listen.endswith(":0")
    async with dialled(made.listen) as (reader, writer):
        assert await say(reader, writer, b"hello") == b"hello"
        off = await api.update_proxy("a~b", enabled=False)
        assert not off.enabled
        assert await rest_of(reader) == b""
    with pytest.raises(ConnectionError):
        async with dialled(made.listen):
            pass
    assert (await api.update_proxy("a~b", enabled=True)).enabled
    assert (await api.proxy("a~b")).listen == made.listen
    await api.populate([Proxy("c~d", "127.0.0.1:0", upstream)])
    assert set(await api.proxies()) == {"a~b", "c~d"}
    await api.delete_proxy("a~b")
    assert set(await api.proxies()) == {"c~d"}


async def test_toxics_are_added_and_removed(
    server: ToxiproxyServer, upstream: str, /, toxiproxy_binary: Path
) -> None:
    api = server.api
    await create_proxy(api, "p", upstream)
    slow = Toxic("latency", {"latency": 40, "jitter": 0})
    made = await api.add_toxic("p", slow)
    assert (made.name, made.attributes) == ("latency_upstream", slow.attributes)
    await api.add_toxic("p", Toxic("bandwidth", {"rate": 100}, "downstream", name="mine"))
    toxics = (await api.proxy("p")).toxics
    assert {toxic.name for toxic in toxics} == {"latency_upstream", "mine"}
    assert [t.stream for t in toxics if t.name == "mine"] == ["downstream"]
    await api.remove_toxic("p", "mine")
    assert len((await api.proxy("p")).toxics) == 1
    await api.remove_toxic("p", made.name)
    assert (await api.proxy("p")).toxics == ()


async def test_a_black_hole_drops_one_direction(
    server: ToxiproxyServer, upstream: str, /, toxiproxy_binary: Path
) -> None:
    api = server.api
    proxy = await create_proxy(api, "p", upstream)
    async with dialled(proxy.listen) as (reader, writer):
        assert await say(reader, writer, b"before") == b"before"
        await api.add_toxic("p", Toxic("timeout", {"timeout": 0}))
        writer.write(b"lost")
        answer = asyncio.ensure_future(rest_of(reader))
        await api.remove_toxic("p", "timeout_upstream")
        assert await answer == b""  # what was sent is lost, and the connection ends


async def test_a_stall_loses_nothing(
    server: ToxiproxyServer, upstream: str, /, toxiproxy_binary: Path
) -> None:
    api = server.api
    proxy = await create_proxy(api, "p", upstream)
    async with dialled(proxy.listen) as (reader, writer):
        assert await say(reader, writer, b"before") == b"before"
        await api.add_toxic("p", Toxic("bandwidth", {"rate": 0}))
        writer.write(b"later")
        await api.remove_toxic("p", "bandwidth_upstream")
        async with asyncio.timeout(SOON_S):
            assert await reader.readexactly(5) == b"later"


async def test_a_limit_ends_the_connection(
    server: ToxiproxyServer, upstream: str, /, toxiproxy_binary: Path
) -> None:
    api = server.api
    proxy = await create_proxy(api, "p", upstream)
    await api.add_toxic("p", Toxic("limit_data", {"bytes": 4}))
    async with dialled(proxy.listen) as (reader, writer):
        writer.write(b"12345678")
        assert len(await rest_of(reader)) <= 4


async def test_a_refusal_names_the_call(
    server: ToxiproxyServer, upstream: str, /, toxiproxy_binary: Path
) -> None:
    api = server.api
    with pytest.raises(ToxiproxyError, match="GET /proxies/none") as caught:
        await api.proxy("none")
    assert caught.value.status == 404
    await create_proxy(api, "p", upstream)
    with pytest.raises(ToxiproxyError, match="invalid toxic type"):
        await api.add_toxic("p", Toxic("earthquake"))
    await api.add_toxic("p", Toxic("latency"))
    with pytest.raises(ToxiproxyError) as caught:
        await api.add_toxic("p", Toxic("latency"))
    assert caught.value.status == 409


async def test_a_hung_server_is_replaced_with_the_same_proxies(
    server: ToxiproxyServer, upstream: str, /, toxiproxy_binary: Path
) -> None:
    slow = Toxic("latency", {"latency": 5, "jitter": 0})
    made = await create_proxy(server.api, "p", upstream)
    server.remember(Proxy("p", made.listen, upstream, True, (slow,)))
    cut = await create_proxy(server.api, "q", upstream)
    server.remember(Proxy("q", cut.listen, upstream, False))
    first = server.pid
    assert first is not None
    halt(first)
    server.api.deadline_s = 0.2
    await server.api.close()
    with pytest.raises(ToxiproxyHung):
        await server.api.version()
    await asyncio.gather(server.revive(), server.revive())
    assert server.revivals == 1 and server.pid != first and await server.api.version()
    again = await server.api.proxies()
    assert again["p"].listen == made.listen and again["p"].toxics[0].attributes == {
        "latency": 5,
        "jitter": 0,
    }
    assert again["q"].listen == cut.listen and not again["q"].enabled
    async with dialled(made.listen) as (reader, writer):
        assert await say(reader, writer, b"hello") == b"hello"


def test_the_server_stops_with_its_scenario_and_can_stop_twice(toxiproxy_binary: Path) -> None:
    async def run() -> int:
        server = ToxiproxyServer(toxiproxy_binary)
        with pytest.raises(ToxiproxyError, match="not started"):
            _ = server.api
        await server.start()
        pid = server.pid
        assert pid is not None
        await server.stop()
        await server.stop()
        return pid

    with pytest.raises(ProcessLookupError):
        os.kill(asyncio.run(run()), 0)


def test_a_server_that_ends_at_once_is_an_error(tmp_path: Path) -> None:
    broken = tmp_path / "toxiproxy-server"
    broken.write_text("#!/bin/sh\nexit 3\n")
    broken.chmod(0o755)
    with pytest.raises(ToxiproxyError, match="ended with 3"):
        asyncio.run(ToxiproxyServer(broken).start())


def test_no_server_and_no_go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOXIPROXY_SERVER", str(tmp_path / "none"))
    with pytest.raises(ToxiproxyMissing):
        asyncio.run(ToxiproxyServer().start())
