"""An agent with a long stream moves within the move's deadline, and no item is duplicated or
lost.
"""

import asyncio
from typing import Any

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.errors import NotCommitted, Unavailable
from quorate.hosts.agents.migration.drain import AT_ONCE_MOVES
from tests.hosts.agents.conftest import AgentCluster, settle, until
from tests.hosts.agents.sample_agents import Scribe, Writer
from tests.scenarios import FAST, run_scenario

pytestmark = [pytest.mark.slow, pytest.mark.runner(fixture="harness")]

METHODS = ["slow", "read_aloud"]
"""An exclusive turn, and a shared one."""


async def start(harness: AgentCluster) -> Any:
    a, *_ = harness.hosts
    writer = await a.agents.start(Writer, harness.name("writer"), hints={"host": "b"})
    assert await writer.written() == 0
    return writer


async def read(stream: Any) -> tuple[list[Any], Unavailable | None]:
    """Return the items received, and the error that ended the stream early."""
    pieces: list[Any] = []
    try:
        async for piece in stream:
            pieces.append(piece)
    except Unavailable as error:
        return pieces, error
    return pieces, None


def expected_items(method: str, upto: int) -> list[Any]:
    return [n if method == "slow" else f"{n} on b" for n in range(upto)]


@pytest.mark.parametrize("method", METHODS)
async def test_a_move_waits_for_a_stream_that_ends_in_time(
    harness: AgentCluster, method: str
) -> None:
    a, *_ = harness.hosts
    writer = await start(harness)
    reading = asyncio.create_task(read(getattr(writer, method)(30, 2.0)))
    await until(lambda: harness.hosts[1].runtime.agents.live[writer.name].streams())
    moving = asyncio.create_task(a.agents.move(writer.name, "c", timeout=90))
    if method == "read_aloud":
        await asyncio.sleep(30)  # tidy-ok: in virtual time, amid the stream
        assert await writer.options(timeout=1).written() == 0, "others are answered"
    assert await reading == (expected_items(method, 30), None)
    assert (await moving).host == "c"
    assert await writer.written() == 0


@pytest.mark.parametrize("method", METHODS)
async def test_a_stream_that_goes_on_is_ended_for_the_move(
    harness: AgentCluster, method: str
) -> None:
    a, *_ = harness.hosts
    writer = await start(harness)
    reading = asyncio.create_task(read(getattr(writer, method)(1000, 1.0)))
    await until(lambda: harness.hosts[1].runtime.agents.live[writer.name].streams())
    began = a.runtime.group.clock.monotonic()
    behind = asyncio.create_task(writer.options(timeout=60).written())
    assert (await a.agents.move(writer.name, "c", timeout=20)).host == "c"
    assert 15 < a.runtime.group.clock.monotonic() - began < 17
    pieces, error = await reading
    assert pieces == expected_items(method, len(pieces)) and 14 <= len(pieces) <= 17
    assert error is not None and error.outcome == "not_applied"
    assert "call again" in str(error)
    assert await behind == 0, "what waited went along"
    assert await read(getattr(writer, method)(0, 1.0)) == ([], None)


async def test_ten_thousand_pieces_come_once_while_the_agent_is_to_move(
    harness: AgentCluster,
) -> None:
    a, *_ = harness.hosts
    writer = await start(harness)
    stream = writer.count(10_000)
    numbers = [(await anext(stream))["n"]]
    moving = asyncio.create_task(a.agents.move(writer.name, "c", timeout=90))
    numbers += [piece["n"] async for piece in stream]
    assert numbers == list(range(1, 10_001))
    assert (await moving).host == "c"
    assert await writer.written() == 10_000


async def test_unread_items_arrive_before_the_stream_reports_its_end(harness: AgentCluster) -> None:
    a, *_ = harness.hosts
    writer = await start(harness)
    stream = writer.count(1000)
    assert await anext(stream) == {"n": 1}
    await a.agents.move(writer.name, "c", timeout=1)
    pieces, error = await read(stream)
    assert pieces == [{"n": n} for n in range(2, 2 + len(pieces))] and len(pieces) > 60
    assert error is not None and "rolled back" in str(error)
    assert await writer.written() == 0


@pytest.mark.parametrize("options", [{"request_id": "r-1"}, {"retry": 3}])
async def test_a_stream_that_can_be_repeated_begins_again_if_nothing_was_read(
    harness: AgentCluster, options: dict[str, Any]
) -> None:
    a, *_ = harness.hosts
    writer = await start(harness)
    reading = asyncio.create_task(read(writer.options(**options).read_aloud(3, 2.0)))
    await until(lambda: harness.hosts[1].runtime.agents.live[writer.name].streams())
    await a.agents.move(writer.name, "c", timeout=1)
    assert await reading == ([f"{n} on c" for n in range(3)], None)
    other = {name: "r-2" if name == "request_id" else value for name, value in options.items()}
    reading = asyncio.create_task(read(writer.options(**other).read_aloud(30, 0.2)))
    await asyncio.sleep(1)  # tidy-ok: in virtual time, for some pieces
    await a.agents.move(writer.name, "b", timeout=1)
    pieces, error = await reading
    assert pieces == [f"{n} on c" for n in range(len(pieces))] and pieces
    assert error is not None, "another run may say other things"


async def test_a_move_that_nobody_asked_for_ends_no_stream(harness: AgentCluster) -> None:
    writer = await start(harness)
    reading = asyncio.create_task(read(writer.slow(8, 1.0)))
    await until(lambda: harness.hosts[1].runtime.agents.live[writer.name].streams())
    for host in harness.hosts[:2]:  # from elsewhere, and from where it is
        move = host.runtime.agents.parts.migration.move
        with pytest.raises(NotCommitted, match="an open stream"):
            await move(writer.name, "c", timeout=2, interrupts=False)
    assert await reading == (expected_items("slow", 8), None)


@pytest.mark.parametrize("timeout_s", [60, 10])
@pytest.mark.runner(run=run_scenario)
async def test_a_host_is_drained_while_its_agents_give_streams(timeout_s: int) -> None:
    """More streaming agents than concurrent moves must not keep other agents from leaving."""

    async with VirtualCluster.local(3, **FAST) as cluster:  # rebalancing has moved no agent yet
        await settle(*cluster.hosts.values())
        harness = AgentCluster(cluster.loop, cluster)
        a, b, _ = harness.hosts
        writers = [await start(harness) for _ in range(AT_ONCE_MOVES + 2)]
        silent = [harness.name("silent") for _ in range(5)]
        await asyncio.gather(*(a.agents.start(Scribe, one, hints={"host": "b"}) for one in silent))
        reading = [asyncio.create_task(read(one.slow(20, 1.0))) for one in writers]
        await until(lambda: all(b.runtime.agents.live[one.name].streams() for one in writers))
        began = a.runtime.group.clock.monotonic()
        draining = asyncio.create_task(a.agents.drain("b", timeout=timeout_s))
        await until(lambda: not any(name in b.runtime.agents.live for name in silent))
        assert a.runtime.group.clock.monotonic() - began < 2
        assert await draining >= len(writers) + len(silent)
        assert a.runtime.group.clock.monotonic() - began < min(21, timeout_s)
        for pieces, error in await asyncio.gather(*reading):
            assert pieces == expected_items("slow", len(pieces))
            assert (error is None) == (len(pieces) == 20) == (timeout_s == 60)


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.runner(run=run_scenario)
async def test_a_stream_reaches_an_agent_that_has_just_moved_to_the_reader(size: int) -> None:
    """The reader can hear of the move from the old host before it has applied the binding."""

    async with VirtualCluster.local(size, **FAST) as cluster:
        await settle(*cluster.hosts.values())
        harness = AgentCluster(cluster.loop, cluster)
        name = (await start(harness)).name
        writers = [host.agents.get(Writer, name).options(timeout=5) for host in harness.hosts]

        async def read_until_moved(writer: Any, moving: asyncio.Task[Any]) -> None:
            while not moving.done():
                assert await read(writer.recite(2)) == ([{"n": 1}, {"n": 2}], None)

        for to in 6 * harness.hosts:
            moving = asyncio.create_task(to.agents.move(name, to.id))
            await asyncio.gather(moving, *(read_until_moved(one, moving) for one in writers))


@pytest.mark.runner(run=run_scenario)
async def test_a_stream_reaches_a_local_agent_after_the_lease_was_plain() -> None:
    async with VirtualCluster.local(3, **FAST) as cluster:
        await settle(*cluster.hosts.values())
        name = (await start(AgentCluster(cluster.loop, cluster))).name
        b, network = cluster.hosts["b"], cluster.world.network
        for link in network.of("b"):
            network.block(link, 60)
        await until(lambda: not b.runtime.agents.live[name].holds)
        reading = asyncio.create_task(read(b.agents.get(Writer, name).recite(1)))
        await until(lambda: b.runtime.agents.parts.calls.router.holds)
        network.heal()
        assert await reading == ([{"n": 1}], None)
        assert b.runtime.agents.live[name].holds, "the agent stayed"
