"""Streams deliver each item once and in order, apply backpressure, and close with their reader."""

import asyncio
import gc
import itertools
from contextlib import aclosing
from typing import Any

import pytest

from quorate.core.errors import AgentError, Cancelled, Compacted, Timeout, UsageError
from quorate.hosts.agents.messaging.cancellation import STOPPED_S
from quorate.hosts.agents.messaging.invocation import Invocation, To
from quorate.hosts.agents.messaging.streams import RESUME_BYTES_MAX, WINDOW_PIECES
from quorate.hosts.agents.model import envelope as wire
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.agents.sample_agents import Day, Writer

pytestmark = [pytest.mark.slow, pytest.mark.runner(fixture="harness")]

PIECES = 10_000


async def start(harness: AgentCluster, at: str) -> tuple[Any, Any]:
    """(a proxy on the first host, the object) of a new writer on host `at`."""
    name = harness.name()
    first = harness.hosts[0]
    await first.agents.start(Writer, name, hints={"host": at})
    assert await first.agents.get(name).given() == 0
    there = next(host for host in harness.hosts if host.id == at)
    return first.agents.get(name), there.runtime.agents.live[name].agent


def is_idle(writer: Any) -> bool:
    return writer._activation.turn is None and not writer._activation.shared_turns


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("method", ["count", "recite"])
async def test_every_piece_comes_once_and_what_was_written_is_kept(
    harness: AgentCluster, at: str, method: str
) -> None:
    writer, there = await start(harness, at)
    stream = getattr(writer, method)(300)
    assert [piece async for piece in stream] == [{"n": n} for n in range(1, 301)]
    assert stream.cursor == 300
    assert is_idle(there), "its end is told behind the turn's commit"
    assert await writer.written() == (300 if method == "count" else 0)
    assert [piece async for piece in getattr(writer, method)(0)] == []


async def test_pieces_are_what_the_method_says(harness: AgentCluster) -> None:
    first = harness.hosts[0].agents
    name = harness.name()
    await first.start(Writer, name, hints={"host": "b"})
    days: Any = first.get(Writer, name).days(2)
    assert [day async for day in days] == [Day(1), Day(2)]
    assert await drain(harness.hosts[2].agents.get(Writer, harness.name()).days(2)) == 2


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("how", ["break", "forgotten", "closed", "cancelled", "host down"])
async def test_the_generator_is_closed_when_its_reader_leaves(
    harness: AgentCluster, at: str, how: str
) -> None:
    writer, there = await start(harness, at)
    if how == "break":
        async for _ in writer.count(PIECES):
            break
        await until(lambda: there.closed and is_idle(there))
        return
    stream: Any = writer.count(PIECES)
    assert await anext(stream) == {"n": 1}
    if how == "forgotten":
        del stream
        gc.collect()
    elif how == "closed":
        async with aclosing(stream):
            pass
        assert is_idle(there), "it has ended already"
    elif how == "cancelled":
        await stream.aclose()
        there.closed = False
        reading = asyncio.create_task(drain(writer.wait()))
        await until(lambda: there.waiting)
        reading.cancel()
        with pytest.raises(asyncio.CancelledError):
            await reading
    else:
        for host in harness.hosts:
            host.runtime.agents.parts.deadlines.on_peer_down("a")
    await until(lambda: there.closed and is_idle(there))
    assert await writer.written() == 0, "it was rolled back"


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("request_id", [{}, {"request_id": "r-1"}])
async def test_only_a_stream_that_its_caller_named_outlives_its_reader(harness, at, request_id):
    writer, there = await start(harness, at)
    stream = writer.options(retry=3, **request_id).count(1000, "x" * 10_000)
    await anext(stream)
    await until(lambda: there.pieces > WINDOW_PIECES)
    await asyncio.wait_for(stream.aclose(), STOPPED_S / 2)
    assert there.closed == is_idle(there) == (not request_id)
    assert await writer.written() == 0


async def test_a_stream_with_retries_is_rolled_back_at_its_timeout(harness):
    writer, there = await start(harness, "b")
    with pytest.raises(Cancelled, match=r"its deadline passed.*rolled back"):
        await anext(writer.options(retry=3, timeout=0.2).wait())
    assert there.closed


async def drain(stream: Any) -> int:
    return len([piece async for piece in stream])


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("size", [1, 50_000])
async def test_a_slow_reader_costs_bounded_memory(
    harness: AgentCluster, at: str, size: int
) -> None:
    writer, there = await start(harness, at)
    read, ahead = 0, []
    async with aclosing(writer.count(1000, "x" * size)) as stream:
        async for _ in stream:
            read += 1
            await asyncio.sleep(0.01)  # tidy-ok: in virtual time, for all that may come
            ahead.append(there.pieces - read)
            if read == 150:
                break
    # The lead at one moment depends on the delays of the network that the tests share.
    assert 0 < max(ahead) <= (WINDOW_PIECES if size == 1 else 8)


@pytest.mark.parametrize("at", ["a", "b"])
async def test_ten_thousand_pieces_over_a_move(harness: AgentCluster, at: str) -> None:
    writer, _ = await start(harness, at)
    stream = writer.options(request_id="r-1").count(PIECES)
    numbers = [(await anext(stream))["n"] for _ in range(100)]
    await harness.hosts[0].agents.move(writer.name, "c")
    here = harness.hosts[2].runtime.agents.live
    await until(lambda: writer.name in here)
    numbers += [(await anext(stream))["n"] for _ in range(4000)]
    await stream.aclose()  # the connection is lost; another host goes on
    again = harness.hosts[1].agents.get(writer.name).options(request_id="r-1", after=stream.cursor)
    numbers += [piece["n"] async for piece in again.count(PIECES)]
    assert numbers == list(range(1, PIECES + 1))
    assert await writer.written() == PIECES, "it ran once"


def hold_envelopes(monkeypatch, host, kind):
    """Hold the envelopes of one kind that reach a host, as (peer, envelope) pairs.

    Returns them, and a function that delivers one.
    """
    inbox, held = host.runtime.agents.parts.inbox, []
    deliver = inbox._on_envelope

    def hold(peer, envelope):
        if envelope[0] == kind:
            held.append((peer, envelope))
        else:
            deliver(peer, envelope)

    monkeypatch.setattr(inbox, "_on_envelope", hold)
    return held, deliver


@pytest.mark.parametrize("outdated_notice", [False, True])
async def test_items_may_overtake_the_notice_that_their_call_was_forwarded(
    harness, monkeypatch, outdated_notice
):
    reader_host, old_host, new_host = harness.hosts
    writer, _ = await start(harness, old_host.id)
    asks, deliver_ask = hold_envelopes(monkeypatch, old_host, wire.ASK)
    notices, deliver_notice = hold_envelopes(monkeypatch, reader_host, wire.AT)
    stream = writer.count(300)
    first_item = asyncio.ensure_future(anext(stream))
    await until(lambda: asks)
    await old_host.agents.move(writer.name, new_host.id)
    await until(lambda: writer.name in new_host.runtime.agents.live)
    for ask in asks:
        deliver_ask(*ask)
    assert await first_item == {"n": 1}
    await until(lambda: notices)
    if outdated_notice:  # after two moves, the first notice names a host in between
        await until(lambda: stream._running._message._came == WINDOW_PIECES)
        peer, (kind, ask_id, _) = notices[0]
        deliver_notice(peer, [kind, ask_id, reader_host.id])
    assert [piece["n"] async for piece in stream] == list(range(2, 301))


async def test_a_late_cancellation_leaves_the_next_reader_alone(harness, monkeypatch):
    writer, _ = await start(harness, "b")
    cancellations, deliver = hold_envelopes(monkeypatch, harness.hosts[1], wire.CANCEL)
    count = 3 * RESUME_BYTES_MAX // 10_000  # enough to keep the turn running
    stream = writer.options(request_id="r-1").count(count, "x" * 10_000)
    await anext(stream)
    closing = asyncio.ensure_future(stream.aclose())
    await until(lambda: cancellations)
    proxy = harness.hosts[2].agents.get(writer.name).options(request_id="r-1", after=stream.cursor)
    resumed = proxy.count(count, "x" * 10_000)
    assert (await anext(resumed))["n"] == 2
    for cancellation in cancellations:
        deliver(*cancellation)
    await closing
    assert [piece["n"] async for piece in resumed] == list(range(3, count + 1))


async def test_a_reader_that_resumes_frees_a_full_buffer(harness, monkeypatch):
    writer, _ = await start(harness, "b")
    reports, _ = hold_envelopes(monkeypatch, harness.hosts[1], wire.READ)
    text = "x" * (RESUME_BYTES_MAX // 10)
    stream = writer.options(request_id="r-1").count(30, text)
    for _ in range(10):
        await anext(stream)
    await until(lambda: reports and reports[-1][1][2] == 10)
    monkeypatch.undo()
    proxy = harness.hosts[2].agents.get(writer.name).options(request_id="r-1", after=10)
    assert [piece["n"] async for piece in proxy.count(30, text)] == list(range(11, 31))


@pytest.mark.parametrize("new_host", ["a", "b", "c"])
async def test_taking_over_a_queued_stream_keeps_the_order_of_calls(harness, new_host):
    writer, there = await start(harness, "b")
    successor, activation = harness.hosts[2].agents.get(writer.name), there._activation
    running = asyncio.ensure_future(drain(writer.slow(1, 1)))
    replaced = asyncio.ensure_future(drain(writer.options(request_id="r-1").count(3)))
    await until(lambda: activation.turn and activation.queue)
    earlier_call = asyncio.ensure_future(successor.written())
    await until(lambda: len(activation.queue) == 2)
    takeover = asyncio.ensure_future(drain(successor.options(request_id="r-1").count(3)))
    with pytest.raises(Cancelled, match="another reader has taken over"):
        await replaced
    await harness.hosts[1].agents.move(writer.name, new_host)
    assert await asyncio.gather(running, earlier_call, takeover) == [1, 0, 3]


@pytest.mark.parametrize("path", ["bcd", "bcde", "bcbd", "bcdc"])
async def test_forwarding_notices_of_different_hosts_may_arrive_in_any_order(
    harness, monkeypatch, path
):
    writer, _ = await start(harness, "b")
    calls = harness.hosts[0].runtime.agents.parts.calls
    asks, deliver = hold_envelopes(monkeypatch, harness.hosts[1], wire.ASK)
    for senders in itertools.permutations(path[:-1]):
        call = asyncio.ensure_future(writer.written())
        await until(lambda: asks)
        peer, envelope = asks.pop()
        message, hops = calls.router.pending[envelope[1]], list(itertools.pairwise(path))
        for sender in senders:
            hop = next(hop for hop in hops if hop[0] == sender)
            hops.remove(hop)
            calls.on_at(sender, message.id, hop[1])
            calls.sweep()
        assert message.peer == path[-1]
        deliver(peer, envelope)
        await call
        calls.on_at("b", message.id, "c")
    calls.sweep()
    assert not calls._notices


async def test_a_stream_with_a_request_id_survives_its_link(harness: AgentCluster) -> None:
    writer, there = await start(harness, "b")
    numbers: list[int] = []
    async for piece in writer.options(request_id="r-1").count(1000):
        numbers.append(piece["n"])
        if len(numbers) in (1, 500):
            harness.hosts[0].runtime.agents.parts.calls.on_peer_down("b")
    assert numbers == list(range(1, 1001))
    assert there.runs == 1


async def test_pieces_that_find_no_room_on_their_way_are_sent_again(
    harness: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer, _ = await start(harness, "b")
    batcher = harness.hosts[1].runtime.agents.parts.envelopes
    send, batches, refused = batcher._send, itertools.count(), []

    def send_some(peer: str, message: dict[str, Any], lane: Any) -> bool:
        if any(part[0] == wire.PIECE for part in message["b"]) and next(batches) % 3 == 1:
            refused.append(message)
            return False
        return send(peer, message, lane)

    monkeypatch.setattr(batcher, "_send", send_some)
    numbers = [piece["n"] async for piece in writer.count(500)]
    assert numbers == list(range(1, 501))
    assert refused


async def test_pieces_are_kept_a_minute_and_no_more_than_so_much(harness: AgentCluster) -> None:
    writer, there = await start(harness, "b")
    kept = writer.options(request_id="r-1")
    assert await drain(kept.count(10)) == 10
    assert await drain(writer.options(request_id="r-1", after=7).count(10)) == 3
    with pytest.raises(Compacted):
        await drain(writer.options(request_id="r-2", after=7).count(10))
    many = writer.options(request_id="r-3").count(30, "x" * 100_000)
    assert await drain(many) == 30
    with pytest.raises(Compacted, match="are kept"):
        await drain(writer.options(request_id="r-3", after=1).count(30))
    assert RESUME_BYTES_MAX < 30 * 100_000
    assert there.runs == 2
    parts = harness.hosts[1].runtime.agents.parts
    parts.streams.sweep()
    (rows,) = [rows for (name, _), rows in parts.streams.kept.items() if name == writer.name]
    for pieces in rows.values():
        assert 50 < pieces.until - parts.activations.now() < 61
        pieces.until = parts.activations.now() - 1
    parts.streams.sweep()
    with pytest.raises(Compacted):
        await drain(writer.options(request_id="r-1", after=7).count(10))


@pytest.mark.parametrize("at", ["a", "b"])
async def test_the_end_of_a_stream_follows_its_items(harness: AgentCluster, at: str) -> None:
    writer, _ = await start(harness, at)
    numbers: list[int] = []
    with pytest.raises(AgentError, match="no ink"):
        async for piece in writer.fail_after(5):
            numbers.append(piece)
    assert numbers == [0, 1, 2, 3, 4]
    assert await writer.written() == 0
    with pytest.raises((Cancelled, Timeout)):
        await drain(writer.options(timeout=0.2).wait())
    with pytest.raises((Cancelled, Timeout)):
        await drain(writer.wait())  # turn_timeout_s applies between stream items
    assert await drain(writer.slow(5, 1.0)) == 5, "each piece in time, all of them longer"


@pytest.mark.parametrize("at", ["a", "b"])
async def test_pieces_and_one_answer_are_not_mixed_up(harness: AgentCluster, at: str) -> None:
    writer, there = await start(harness, at)
    with pytest.raises(UsageError, match="async for"):
        await writer.count(3)
    once = writer.given()
    with pytest.raises(TypeError):
        await drain(once)
    once.close()
    calls = harness.hosts[0].runtime.agents.parts.calls
    stranger = Invocation(To(calls, writer.name, "given", None), (), {})  # knows no classes
    with pytest.raises(UsageError, match="await"):
        await drain(stranger)
    writer.tell.count(3)  # nobody reads: it runs to its end
    await until(lambda: there.pieces == 3)
    assert await writer.written() == 3
