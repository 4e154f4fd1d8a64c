"""A partitioned link is silent, and data sent during the partition arrives after the heal."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from quorate.chaos.live.cluster.links import Condition, Links
from quorate.chaos.live.cluster.relay import Relay, RelayLinks
from quorate.core.errors import UsageError

pytestmark = pytest.mark.processes

Echo = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]
ADDRESSES = {"a": "127.0.0.1:1", "b": "127.0.0.1:2", "c": "127.0.0.1:3"}
received = bytearray()


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(100):
        received.extend(data)
        writer.write(data)
    writer.close()


async def scenario(scene: Callable[[Relay], Awaitable[None]], delay_s: float = 0.0) -> None:
    received.clear()
    server = await asyncio.start_server(echo, "127.0.0.1", 0)
    relay = Relay(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", delay_s)
    await relay.start()
    try:
        async with asyncio.timeout(300):
            await scene(relay)
    finally:
        await relay.close()
        server.close()


def run_with_relay(scene: Callable[[Relay], Awaitable[None]], delay_s: float = 0.0) -> None:
    asyncio.run(scenario(scene, delay_s))


async def dial(relay: Relay) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    host, _, port = relay.address.rpartition(":")
    return await asyncio.open_connection(host, int(port))


@pytest.mark.runner(run=run_with_relay)
async def test_data_sent_in_a_partition_arrives_after_the_heal(relay: Relay, /) -> None:
    reader, writer = await dial(relay)
    writer.write(b"before")
    assert await reader.readexactly(6) == b"before"
    relay.cut()
    writer.write(b"meanwhile")
    answer = asyncio.ensure_future(reader.readexactly(9))
    for _ in range(200):
        await asyncio.sleep(0)
    assert not answer.done()
    assert received == b"before"
    relay.heal()
    assert await answer == b"meanwhile"
    writer.close()


@pytest.mark.runner(run=run_with_relay, delay_s=0.05)
async def test_a_delay_applies_in_both_directions_and_keeps_the_order_and_the_end(
    relay: Relay, /
) -> None:
    reader, writer = await dial(relay)
    loop, sent = asyncio.get_running_loop(), bytes(range(200))
    began = loop.time()
    for byte in sent:
        writer.write(bytes([byte]))
        await asyncio.sleep(0)
    writer.write_eof()
    first = await reader.readexactly(1)
    assert loop.time() - began > 0.099
    assert first + await reader.read() == sent
    writer.close()


@pytest.mark.runner(run=run_with_relay)
async def test_a_connection_in_a_partition_is_accepted_and_silent_until_the_heal(
    relay: Relay, /
) -> None:
    relay.cut()
    reader, writer = await dial(relay)
    writer.write(b"hello")
    answer = asyncio.ensure_future(reader.readexactly(5))
    for _ in range(200):
        await asyncio.sleep(0)
    assert not answer.done()
    relay.heal()
    assert await answer == b"hello"
    writer.close()


@pytest.mark.runner(run=run_with_relay)
async def test_an_end_is_carried_too_and_a_target_that_is_not_there_ends_the_connection(
    relay: Relay, /
) -> None:
    reader, writer = await dial(relay)
    writer.write(b"x")
    writer.write_eof()
    assert await reader.read() == b"x"
    writer.close()
    nowhere = Relay("127.0.0.1:1")
    await nowhere.start()
    reader, writer = await dial(nowhere)
    assert await reader.read() == b""
    writer.close()
    await nowhere.close()


def test_data_for_a_closed_connection_is_dropped_quietly_on_uvloop() -> None:
    async def scene(relay: Relay) -> None:
        _, sink = await dial(relay)
        sink.transport.abort()
        await sink.wait_closed()
        source = asyncio.StreamReader()
        source.feed_data(b"held back")
        await relay._carry(source, sink)

    pytest.importorskip("uvloop").run(scenario(scene))


@pytest.mark.parametrize(
    ("minority", "cut"),
    [
        ({"c"}, {("a", "c"), ("b", "c"), ("c", "a"), ("c", "b")}),
        ({"a", "b"}, {("a", "c"), ("b", "c"), ("c", "a"), ("c", "b")}),
        ({"a", "b", "c"}, set[tuple[str, str]]()),
    ],
)
@pytest.mark.runner(run=asyncio.run)
async def test_a_cut_is_of_the_links_between_the_two_sides(
    minority: set[str], cut: set[tuple[str, str]]
) -> None:
    links = RelayLinks(ADDRESSES)
    await links.open()
    await links.partition(minority)
    assert {pair for pair, relay in links.relays.items() if not relay._open.is_set()} == cut
    assert set(links.affected) == cut
    await links.heal()
    assert all(relay._open.is_set() for relay in links.relays.values())
    assert not links.affected
    assert links.dial("a") == {there: links.relays["a", there].address for there in "bc"}
    await links.close()


@pytest.mark.parametrize(("kind", "condition"), [(Links, "stalled"), (RelayLinks, "slow")])
@pytest.mark.runner(run=asyncio.run)
async def test_an_unsupported_condition_is_rejected(kind, condition) -> None:
    links = kind(ADDRESSES)
    with pytest.raises(UsageError, match=f"does not support the condition '{condition}'"):
        await links.apply({("a", "b"): Condition(condition)})
    assert not links.affected
