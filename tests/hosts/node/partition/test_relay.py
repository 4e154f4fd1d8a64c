"""Calls between two hosts whose link is broken go through a third host."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.wire import relay
from quorate.core.wire.limits import Lane

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run)]

SILENT_S = 6.0
"""How long a host takes to close a link that has gone silent."""


class Recorder(quorate.Agent):
    kind = "relay.Recorder"

    async def on_start(self) -> None:
        self.numbers: list[int] = []

    async def add(self, number: int) -> None:
        self.numbers.append(number)

    async def recorded(self, delay_s: float = 0.0) -> list[int]:
        await asyncio.sleep(delay_s)  # tidy-ok: virtual time
        return self.numbers

    async def size(self, data: bytes) -> int:
        return len(data)

    async def chunks(self, stop: int, size_bytes: int) -> AsyncIterator[bytes]:
        for _ in range(stop):
            yield random.randbytes(size_bytes)

    async def count(self, stop: int, gap_s: float = 0.0) -> AsyncIterator[int]:
        for number in range(stop):
            await asyncio.sleep(gap_s)  # tidy-ok: virtual time
            yield number


@asynccontextmanager
async def followers():
    """Yield the network, the calling host, the agent's host and the caller's proxy."""
    async with VirtualCluster.local(3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Recorder)
            await host.agents.ready(30)
        leader = await cluster.leader()
        caller, owner = (host for host in cluster.hosts.values() if host is not leader)
        await asyncio.sleep(1)  # tidy-ok: virtual time
        await leader.agents.start(Recorder, "recorder", hints={"host": owner.id})
        recorder = caller.agents.get("recorder")
        await recorder.recorded()
        yield cluster.world.network, caller, owner, recorder


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("notice_s", [0.0, SILENT_S])
@pytest.mark.parametrize("broken", ["calls", "replies", "both"])
async def test_calls_succeed_within_three_seconds_of_the_cut(broken: str, notice_s: float) -> None:
    async with followers() as (network, caller, owner, recorder):
        if broken != "replies":
            network.block(network.links[caller.id, owner.id], notice_s)
        if broken != "calls":
            network.block(network.links[owner.id, caller.id], notice_s)
        owner.runtime.group.requests.handle("echo", lambda peer, args, reply: reply([peer, *args]))
        await asyncio.sleep(2.5)  # tidy-ok: virtual time
        for _ in range(10):  # also while the silent link is closed
            async with asyncio.timeout(0.5):
                assert await recorder.recorded() == []
                assert [n async for n in recorder.count(3)] == [0, 1, 2]
                answer = await caller.runtime.group.requests.ask(owner.id, "echo", [1], 1.0)
                assert answer == [caller.id, 1]
            await asyncio.sleep(0.5)  # tidy-ok: virtual time
        assert caller.partition.state == "majority_side"


async def numbers_after_a_silent_cut() -> list[int]:
    """Send numbers while a link holds its bytes for 3 s and then delivers them late."""
    async with followers() as (network, caller, owner, _):
        received: list[int] = []
        owner.runtime.relay.deliver = lambda peer, message: received.extend(message.get("n", ()))
        link = network.links[caller.id, owner.id]
        network.block(link, SILENT_S)
        for number in range(500):
            if number == 300:
                network.unblock(link)
            assert caller.runtime.relay.send(owner.id, {"type": "res", "n": [number]})
            await asyncio.sleep(0.01)  # tidy-ok: virtual time
        await asyncio.sleep(1)  # tidy-ok: virtual time
        return received


def test_messages_keep_their_order_when_the_route_changes() -> None:
    received = run(numbers_after_a_silent_cut())
    assert received == list(range(received[0], 500))
    assert received[0] < 250


def test_accepting_an_earlier_route_reorders_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relay, "SENDERS_REMEMBERED_MAX", 0)
    received = run(numbers_after_a_silent_cut())
    assert received != sorted(received)


async def test_return_to_the_direct_link_fails_no_call_and_loses_no_tell() -> None:
    async with followers() as (network, caller, owner, recorder):
        network.block(network.links[caller.id, owner.id], 0.0)
        await asyncio.sleep(1)  # tidy-ok: virtual time
        for link in network.of(caller.id):  # the direct link will be the faster route
            link.fault.slow_s = 0.0 if link.target == owner.id else 0.05
        slow_call = asyncio.ensure_future(recorder.recorded(2.0))
        network.unblock(network.links[caller.id, owner.id])
        for number in range(150):
            recorder.tell.add(number)
            await asyncio.sleep(0.01)  # tidy-ok: virtual time
        await slow_call
        assert await recorder.recorded() == list(range(150))
        assert not caller.runtime.relay._routes


async def test_error_names_the_link_if_no_host_announces_relaying(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(relay.Relay, "about", lambda self: {})
    async with followers() as (network, caller, owner, recorder):
        network.block(network.links[caller.id, owner.id], 0.0)
        await asyncio.sleep(3)  # tidy-ok: virtual time
        with pytest.raises(quorate.Timeout, match=f"link from '{caller.id}' to '{owner.id}'"):
            await recorder.recorded()


async def test_a_loss_is_reported_even_if_the_relay_loses_its_link_to_the_sender_too() -> None:
    async with followers() as (network, caller, owner, recorder):
        network.block(network.links[caller.id, owner.id], 0.0)
        await asyncio.sleep(2)  # tidy-ok: virtual time
        await recorder.recorded()
        call = asyncio.ensure_future(recorder.options(timeout=60).recorded(50.0))
        await asyncio.sleep(0.1)  # tidy-ok: virtual time
        for peer in (caller.id, owner.id):
            network.cut(network.links[caller.leader, peer], notice_s=0.0)
        with pytest.raises(quorate.OutcomeUnknown):
            await asyncio.wait_for(call, 2)


@pytest.mark.parametrize("second_cut_after_s", [0.0, 0.6])
async def test_a_stream_with_retry_continues_through_the_relay(second_cut_after_s: float) -> None:
    async with followers() as (network, caller, owner, recorder):

        async def read() -> list[int]:
            return [number async for number in recorder.options(retry=20).count(60, 0.1)]

        reading = asyncio.create_task(read())
        await asyncio.sleep(1)  # tidy-ok: virtual time
        network.block(network.links[owner.id, caller.id], SILENT_S)
        await asyncio.sleep(second_cut_after_s)  # tidy-ok: virtual time
        network.block(network.links[caller.id, owner.id], SILENT_S)
        assert await reading == list(range(60))


@pytest.mark.parametrize("call", ["stream", "stoppable"])
async def test_a_call_whose_replies_lose_their_link_is_not_reported_as_cancelled(call: str) -> None:
    async with followers() as (network, caller, owner, recorder):

        async def ask() -> object:
            if call == "stream":
                return [number async for number in recorder.count(60, 0.1)]
            return await recorder.options(on_cancel="stop").recorded(4.0)

        asking = asyncio.create_task(ask())
        await asyncio.sleep(0.5)  # tidy-ok: virtual time
        network.block(network.links[owner.id, caller.id], SILENT_S)
        with pytest.raises(quorate.OutcomeUnknown, match="cannot be reached"):
            await asking
        async with asyncio.timeout(0.5):  # the turn has been stopped
            assert await recorder.recorded() == []


async def narrow_relayed_route(network, caller, owner) -> None:
    """Break the direct links, and make the relay's outgoing links slower than its incoming ones."""
    for source, target in ((caller, owner), (owner, caller)):
        network.block(network.links[source.id, target.id], 0.0)
        network.links[caller.leader, target.id].fault.bytes_per_s = 2e6
    await asyncio.sleep(1)  # tidy-ok: virtual time


@pytest.mark.parametrize("load", ["calls", "stream"])
async def test_a_burst_through_the_relay_fails_no_call(load: str) -> None:
    async with followers() as (network, caller, owner, recorder):
        await narrow_relayed_route(network, caller, owner)
        await caller.agents.start(Recorder, "other", hints={"host": owner.id})
        unrelated = asyncio.ensure_future(caller.agents.get("other").recorded(3.0))
        recorder = recorder.options(timeout=30)
        if load == "calls":
            calls = []
            for _ in range(12):
                calls.append(asyncio.ensure_future(recorder.size(random.randbytes(300_000))))
                await asyncio.sleep(0.06)  # tidy-ok: virtual time
            sizes = await asyncio.gather(*calls)
        else:
            chunks = recorder.options(retry=30).chunks(12, 300_000)
            sizes = [len(chunk) async for chunk in chunks]
        assert sizes == [300_000] * 12
        assert await unrelated == []


async def test_a_full_route_refuses_one_lane_and_loses_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(relay, "WINDOW_BYTES", 2_000_000)
    async with followers() as (network, caller, owner, _):
        await narrow_relayed_route(network, caller, owner)
        received: list[int] = []
        owner.runtime.relay.deliver = lambda _, message: received.extend(message.get("n", ()))
        send, sent, refused = caller.runtime.relay.send, 0, 0
        while sent < 60:
            message = {"type": "res", "n": [sent], "data": bytes(100_000)}
            if send(owner.id, message, Lane.BULK):
                sent += 1
            else:
                refused += 1
                assert send(owner.id, {"type": "res", "n": []})
            assert sent - len(received) <= 20
            await asyncio.sleep(0.04)  # tidy-ok: virtual time
        network.heal()
        await asyncio.sleep(3)  # tidy-ok: virtual time
        assert refused and received == list(range(60))
        assert not caller.runtime.relay._routes


def slow_down(network, pairs, slow_s: float, bytes_per_s: float | None) -> None:
    for pair in pairs:
        fault = network.links[pair].fault
        fault.slow_s, fault.bytes_per_s = slow_s, bytes_per_s


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("both_ways", [True, False])
@pytest.mark.parametrize(("slow_s", "bytes_per_s"), [(3.0, None), (0.0, 2000)])
async def test_a_slow_link_is_avoided_until_it_recovers(
    slow_s: float, bytes_per_s: float | None, both_ways: bool
) -> None:
    async with followers() as (network, caller, owner, recorder):
        pairs = [(caller.id, owner.id), (owner.id, caller.id)][: 1 + both_ways]
        slow_down(network, pairs, slow_s, bytes_per_s)
        recorder.tell.size(random.randbytes(20_000))
        await asyncio.sleep(3)  # tidy-ok: virtual time
        for _ in range(25):  # the link looks fast whenever it is idle
            async with asyncio.timeout(0.5):
                assert await recorder.size(random.randbytes(20_000)) == 20_000
            await asyncio.sleep(3)  # tidy-ok: virtual time
        assert caller.runtime.relay._route_numbers == {owner.id: 1}
        network.heal()
        for _ in range(22):  # a trial can still be stuck, and the next is 30 s later
            assert await recorder.recorded(2.0) == []
        assert not caller.runtime.relay._routes and not owner.runtime.relay._routes


async def test_messages_keep_their_order_when_a_slow_link_is_left_and_used_again() -> None:
    async with followers() as (network, caller, owner, _):
        received: list[int] = []
        owner.runtime.relay.deliver = lambda _, message: received.extend(message.get("n", ()))
        slow_down(network, [(caller.id, owner.id)], 3.0, None)
        for number in range(300):
            if number == 100:
                network.heal()
            assert caller.runtime.relay.send(owner.id, {"type": "res", "n": [number]})
            await asyncio.sleep(0.05)  # tidy-ok: virtual time
        assert received == list(range(received[0], 300))
        assert received[0] < 60 and not caller.runtime.relay._routes


@pytest.mark.parametrize(
    ("slow_s", "bytes_per_s", "size_bytes"), [(1.0, None, 1), (0.0, 8000, 8000), (0.0, 1e5, 90_000)]
)
async def test_equally_slow_links_stay_in_use_when_one_is_busy(
    slow_s: float, bytes_per_s: float | None, size_bytes: int
) -> None:
    async with followers() as (network, caller, owner, _):
        slow_down(network, network.links, slow_s, bytes_per_s)
        for _ in range(40):
            message = {"type": "res", "data": bytes(size_bytes)}
            caller.runtime.relay.send(owner.id, message)
            await asyncio.sleep(0.5)  # tidy-ok: virtual time
        assert not caller.runtime.relay._route_numbers
        assert not owner.runtime.relay._route_numbers


@pytest.mark.parametrize(("stall_s", "is_kept"), [(0.05, False), (0.2, True)])
async def test_only_the_targets_stalls_extend_a_silent_route(stall_s: float, is_kept: bool) -> None:
    async with followers() as (network, caller, owner, recorder):
        network.block(network.links[caller.id, owner.id], 0.0)
        await asyncio.sleep(2)  # tidy-ok: virtual time
        await recorder.recorded()
        owner.runtime.relay.on_message = lambda peer, message: None
        notice = {"type": "relay", "from": owner.id, "to": caller.id, "lane": 0, "stall_s": stall_s}
        for _ in range(20):
            caller.runtime.relay.on_message(caller.leader, notice)
            await asyncio.sleep(0.2)  # tidy-ok: virtual time
        assert caller.runtime.relay.is_up(owner.id) is is_kept
        await asyncio.sleep(2)  # tidy-ok: virtual time
        assert not caller.runtime.relay.is_up(owner.id)
        del owner.runtime.relay.on_message
