"""Links through a real Toxiproxy: each condition, by what a stream through it then does."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import get_args

import pytest

from quorate.chaos.live.cluster.links import OPEN, Condition, Kind, ProxyLinks, proxy_name
from quorate.chaos.live.toxiproxy.api import Proxy
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer
from quorate.core.errors import UsageError
from quorate.core.wire.port_allocator import free_ports
from tests.chaos.live.toxiproxy.conftest import echo, halt
from tests.chaos.live.toxiproxy.support import dialled, rest_of, say

PAIR = ("a", "b")
SOON_S = 60.0
KINDS = get_args(Kind)
Scenario = Callable[[ProxyLinks, ToxiproxyServer], Awaitable[None]]


def run_with_links(scenario: Scenario, binary: Path) -> None:
    async def run() -> None:
        async with asyncio.timeout(300), echo() as there, ToxiproxyServer(binary) as server:
            links = ProxyLinks(server, {"a": there, "b": there}, free_ports(2))
            await links.open()
            await scenario(links, server)

    asyncio.run(run())


pytestmark = [
    pytest.mark.processes,
    pytest.mark.runner(run=run_with_links, forward=["toxiproxy_binary"]),
]


async def test_one_proxy_per_ordered_pair(
    links: ProxyLinks, server: ToxiproxyServer, /, toxiproxy_binary: Path
) -> None:
    assert links.pairs == (("a", "b"), ("b", "a"))
    assert set(await server.api.proxies()) == {"a~b", "b~a"}
    assert links.dialled["a", "b"] != links.dialled["b", "a"]
    with pytest.raises(UsageError, match="no link"):
        await links.apply({("a", "c"): Condition("refused")})
    await links.close()
    assert await server.api.proxies() == {} and server.wanted == {}


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind != "open"])
async def test_each_condition_comes_and_goes(
    links: ProxyLinks, server: ToxiproxyServer, /, toxiproxy_binary: Path, kind: str
) -> None:
    wanted = Condition(kind, latency_ms=30, limit_bytes=4)  # type: ignore[arg-type]
    await links.apply({PAIR: wanted})
    assert links.state[PAIR] == wanted and links.affected == {PAIR: wanted}
    assert links.state["b", "a"] == OPEN
    proxy = await server.api.proxy(proxy_name(PAIR))
    assert proxy.enabled is (kind != "refused")
    assert {t.type for t in proxy.toxics} == {t.type for t in wanted.toxics()}
    await links.heal()
    assert links.affected == {} and (await server.api.proxy(proxy_name(PAIR))).toxics == ()
    async with dialled(links.dialled[PAIR]) as (reader, writer):
        assert await say(reader, writer, b"hello") == b"hello"


@pytest.mark.parametrize(("kind", "carries"), [("stalled", True), ("black_hole", False)])
async def test_the_condition_decides_whether_data_sent_during_a_fault_arrives(
    links: ProxyLinks, server: ToxiproxyServer, /, toxiproxy_binary: Path, kind: str, carries: bool
) -> None:
    """A stall holds it back and delivers it; a black hole loses it, and its connection."""
    async with dialled(links.dialled[PAIR]) as (reader, writer):
        assert await say(reader, writer, b"before") == b"before"
        await links.apply({PAIR: Condition(kind)})  # type: ignore[arg-type]
        writer.write(b"meanwhile")
        await writer.drain()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(reader.read(1), 0.2)
        await links.heal([PAIR])
        if carries:
            async with asyncio.timeout(SOON_S):
                assert await reader.readexactly(9) == b"meanwhile"
        else:
            assert await rest_of(reader) == b""


async def test_the_other_direction_goes_on(
    links: ProxyLinks, server: ToxiproxyServer, /, toxiproxy_binary: Path
) -> None:
    async with dialled(links.dialled["b", "a"]) as (reader, writer):
        await links.apply({PAIR: Condition("black_hole")})
        assert await say(reader, writer, b"hello") == b"hello"


async def test_from_one_condition_to_another(
    links: ProxyLinks, server: ToxiproxyServer, /, toxiproxy_binary: Path
) -> None:
    for kind in (*KINDS, *reversed(KINDS)):
        await links.apply({pair: Condition(kind) for pair in links.pairs})
    for pair in links.pairs:
        proxy = await server.api.proxy(proxy_name(pair))
        assert proxy.enabled and proxy.toxics == ()


async def test_a_cancelled_change_leaves_no_link_half_changed(
    links: ProxyLinks, server: ToxiproxyServer, /, toxiproxy_binary: Path
) -> None:
    """A fault that ends while it lets a host back: what heals the links later finds them so."""
    real = server.api.proxy
    for steps in range(6):
        await links.apply({PAIR: Condition("refused")})
        reached = asyncio.Event()

        async def slowly(name: str, reached: asyncio.Event = reached) -> Proxy:
            reached.set()
            return await real(name)

        server.api.proxy = slowly  # type: ignore[method-assign]
        healing = asyncio.ensure_future(links.heal())
        await reached.wait()
        for _ in range(steps):
            await asyncio.sleep(0)
        healing.cancel()
        await asyncio.gather(healing, return_exceptions=True)
        server.api.proxy = real  # type: ignore[method-assign]
        await links.heal()
        assert (await server.api.proxy(proxy_name(PAIR))).enabled, f"after {steps} turns"


async def test_a_server_that_hangs_in_the_middle_is_replaced(
    links: ProxyLinks, server: ToxiproxyServer, /, toxiproxy_binary: Path
) -> None:
    await links.apply({("b", "a"): Condition("slow", latency_ms=5)})
    assert server.pid is not None
    halt(server.pid)
    await links.apply({PAIR: Condition("refused"), ("b", "a"): Condition("stalled")})
    assert server.revivals == 1
    found = await server.api.proxies()
    assert not found["a~b"].enabled
    assert [toxic.type for toxic in found["b~a"].toxics] == ["latency"]
    await links.heal()
    async with dialled(links.dialled[PAIR]) as (reader, writer):
        assert await say(reader, writer, b"hello") == b"hello"


def test_toxics_under_a_reader_that_stands_still(toxiproxy_binary: Path) -> None:
    """Toxiproxy's known hang (its issue 558), and the workaround of starting a new server in the
    intended state. There is no hang if the link is cut first.
    """

    async def scenario(kind: str, revivals: int) -> None:
        kept: list[asyncio.StreamWriter] = []  # one that nobody has any more is closed

        def stand_still(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.transport.pause_reading()  # type: ignore[attr-defined]
            kept.append(writer)

        listening = await asyncio.start_server(stand_still, "127.0.0.1", 0)
        there = f"127.0.0.1:{listening.sockets[0].getsockname()[1]}"
        async with listening, ToxiproxyServer(toxiproxy_binary) as server:
            links = ProxyLinks(server, {"a": there, "b": there}, free_ports(2))
            await links.open()
            async with dialled(links.dialled[PAIR]) as (_, writer):
                writer.write(b"x" * 60_000_000)
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.5):
                        await writer.drain()
                await links.apply({PAIR: Condition(kind)})  # type: ignore[arg-type]
                assert server.revivals == revivals
                assert (await server.api.proxy("a~b")).enabled is (kind != "refused")
                await links.heal()
                assert server.revivals == revivals and not links.affected
                writer.transport.abort()
            for one in kept:
                one.transport.abort()

    asyncio.run(scenario("slow", 1))
    asyncio.run(scenario("refused", 0))
