"""Large arguments, results and state survive kills, and are collected with their owner."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.large_values import LargeValueTransfer
from quorate.core.machine.limits import LARGE_VALUE_BYTES_MAX
from quorate.core.wire.limits import Lane
from quorate.hosts.agents.messaging import envelope_batcher
from quorate.hosts.agents.model import envelope
from quorate.hosts.agents.state import buffer
from quorate.hosts.runs import journal, retention
from tests.hosts.runs.hosts import one_on_b, pause
from tests.hosts.runs.support import (
    CALLS,
    SIZE_BYTES,
    UNDONE,
    blob,
    short_waits,
    uploads_left,
)
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

__all__ = ["short_waits"]


async def make(name, size_bytes=SIZE_BYTES):
    """Each execution gives another value, so a replay that repeats the step is noticed."""
    CALLS[name] += 1
    return blob(f"{name}{CALLS[name]}", size_bytes)


async def undo(value):
    UNDONE.append(value)


class Files(quorate.Agent):
    consistency = "strong"
    state_bytes_max = 4_000_000

    async def keep(self, values, fail=False):
        for key, value in values.items():
            await (self.state.delete(key) if value is None else self.state.put(key, value))
            assert await self.state.get(key) == value
        if fail:
            raise ValueError("rolled back")

    async def read(self, key, level=None):
        return await self.state.get(key, level=level)

    async def append(self, key, more):
        await self.state.update(key, lambda value: value + more)

    async def own(self):
        await self.state.put("own", True)
        return await make("own")

    async def echo(self, value):
        return value

    @quorate.durable
    async def convert(self, data):
        made = await quorate.step("make", make, "make", undo=undo)
        own = await quorate.step("own", self.own)
        if await quorate.receive("go") == "fail":
            raise ValueError("failed")
        return [data[-8:], made, own[-8:]]

    @quorate.durable
    async def again(self, data, left):
        await quorate.step("make", make, "make")
        if left:
            quorate.continue_as_new(data + b"!", left - 1)
        return len(data)

    @quorate.durable
    async def sizes(self, *sizes):
        for at, size_bytes in enumerate(sizes):
            await quorate.step(f"make/{at}", make, "make", size_bytes)


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
async def test_a_run_keeps_its_values_until_it_expires(hosts, monkeypatch):
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        host = cluster.hosts["a"]
        run = await host.runs.start((await host.agents.start(Files, "one")).convert(blob(1)))
        await run.send("go")
        assert await run == [blob(1)[-8:], blob("make1"), blob("own1")[-8:]]
        assert [step.value async for step in run.watch()] == [blob("make1"), blob("own1")]
        shown = await run.timeline()
        assert shown["args_cut"] and shown["answer_cut"] and len(repr(shown)) < 3000
        assert shown["entries"][0]["value"] == "a large value of 1,050,005 bytes"
        assert await uploads_left(cluster, 1) == {4}
        monkeypatch.setattr(retention, "KEPT_S", 1)
        assert await uploads_left(cluster, 70) == {0}


async def test_a_replay_after_a_kill_gets_the_same_values_and_a_retry_replaces_them():
    async with one_on_b(Files) as (cluster, agent):
        run = await cluster.hosts["a"].runs.start(agent.convert(blob(1)))
        await pause(3)
        await cluster.kill("b")
        await cluster.restart("b")
        assert await uploads_left(cluster, 0) and CALLS == {"make": 1, "own": 1}
        await run.send("go", "fail", retry=20)
        with pytest.raises(ValueError):
            await run
        assert [blob("make1")] == UNDONE and CALLS == {"make": 1, "own": 1}
        await run.retry("make")
        await run.send("go")
        assert await run == [blob(1)[-8:], blob("make2"), blob("own2")[-8:]]
        assert await uploads_left(cluster) == {4}


async def test_a_host_that_is_killed_during_an_upload_leaves_no_chunks(monkeypatch):
    async with one_on_b(Files) as (cluster, agent):
        send, sent = LargeValueTransfer._send, asyncio.Event()

        async def send_and_hang(self, *args):
            await send(self, *args)
            sent.set()
            await asyncio.Event().wait()

        monkeypatch.setattr(LargeValueTransfer, "_send", send_and_hang)
        run = await cluster.hosts["a"].runs.start(agent.again(b"", 0))
        await sent.wait()
        await cluster.kill("b")
        monkeypatch.setattr(LargeValueTransfer, "_send", send)
        await cluster.restart("b")
        assert await run == 0 and CALLS["make"] == 2
        assert await uploads_left(cluster, 1) == {2}
        assert await uploads_left(cluster, 50) == {1}


async def test_continue_as_new_keeps_only_the_last_generation():
    async with one_on_b(Files) as (cluster, agent):
        assert await agent.again(blob(1), 1) == SIZE_BYTES + 1
        assert await uploads_left(cluster) == {2}


async def test_the_limits_of_a_run(monkeypatch):
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        agent = await host.agents.start(Files, "one")
        with pytest.raises(quorate.LimitExceeded, match="the limit is"):
            await host.runs.start(agent.convert(bytes(LARGE_VALUE_BYTES_MAX)))
        with pytest.raises(quorate.LimitExceeded, match=r"the limit is \d+: split it"):
            await agent.sizes(LARGE_VALUE_BYTES_MAX)
        assert await uploads_left(cluster, 0) == {0}
        monkeypatch.setattr(journal, "LARGE_BYTES_MAX", 2_000_000)
        with pytest.raises(quorate.LimitExceeded, match="'make/2': the large results"):
            await agent.sizes(SIZE_BYTES, 990_000, SIZE_BYTES)


async def test_strong_state_is_collected_when_it_is_replaced_and_when_its_agent_dies():
    async with one_on_b(Files) as (cluster, agent):
        await agent.keep({"a": blob(1), "b": blob(2, 600_000), "c": blob(3, 600_000)})
        with pytest.raises(ValueError):
            await agent.keep({"a": blob(4)}, fail=True)
        await cluster.kill("b")
        await cluster.restart("b")
        await pause(15)
        assert await agent.read("a") == await agent.read("a", "local") == blob(1)
        assert await agent.read("c") == blob(3, 600_000)
        with pytest.raises(quorate.LimitExceeded, match="state_bytes_max"):
            await agent.keep({"d": bytes(2_000_000)})
        await agent.append("a", b"!")
        await agent.keep({"c": None})
        assert await uploads_left(cluster) == {1}
        assert await agent.read("a") == blob(1) + b"!"
        await cluster.hosts["a"].agents.stop("one")
        assert await uploads_left(cluster) == {0}


async def test_the_limits_of_a_turn(monkeypatch):
    async with VirtualCluster.local(1, **FAST) as cluster:
        agent = await cluster.hosts["a"].agents.start(Files, "one")
        monkeypatch.setattr(buffer, "LARGE_BYTES_MAX", 2_000_000)
        with pytest.raises(quorate.LimitExceeded, match="bytes of large values"):
            await agent.keep({"a": blob(1), "b": blob(2)})
        monkeypatch.setattr(buffer, "LARGE_VALUE_BYTES_MAX", SIZE_BYTES)
        with pytest.raises(quorate.LimitExceeded, match="the limit is"):
            await agent.keep({"a": blob(1)})
        assert await uploads_left(cluster, 0) == {0}


class Log(quorate.Agent):
    async def add(self, data):
        CALLS[len(data)] = len(CALLS)
        return data


async def call_over_slow_links():
    """Send large calls from the leader, and check what goes on meanwhile."""
    async with VirtualCluster.local(3, **FAST, timeout_s=60) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Log)
            await host.agents.ready()
        leader = await cluster.leader()
        others = [name for name, host in cluster.hosts.items() if host is not leader]
        logs = [await leader.agents.start(Log, name, hints={"host": name}) for name in others]
        lease = await cluster.hosts[others[0]].leases.grant(ttl=2)
        weather = cluster.world.network.weather
        weather.delay_min_s, weather.delay_max_s, weather.spike_probability = 0.015, 0.016, 0
        clock, term, slowest_s = asyncio.get_running_loop().time, leader.runtime.group.term, 0
        began = clock()

        async def call(log, size_bytes):
            assert len(await log.add(bytes(size_bytes))) == size_bytes

        calls = [asyncio.ensure_future(call(log, 4_000_000)) for log in logs]
        await pause(3.3)  # the lane has room again, but the large call has not left
        calls.append(asyncio.ensure_future(call(logs[0], 1)))
        while not all(one.done() for one in calls):
            for host in cluster.hosts.values():
                before = clock()
                await host.kv.put("small", 1)
                slowest_s = max(slowest_s, clock() - before)
        await asyncio.gather(*calls)
        assert clock() - began > 6 and slowest_s < 0.5
        assert {host.runtime.group.term for host in cluster.hosts.values()} == {term}
        assert lease.lost == ""
        assert list(CALLS) == [4_000_000, 1]


def test_a_large_call_on_a_slow_link_delays_no_heartbeat_or_write_and_is_not_overtaken():
    run_scenario(call_over_slow_links())


@pytest.mark.parametrize("bug", ["shares the lane of Raft", "is overtaken"])
def test_a_large_call_in_the_wrong_lane_is_noticed(bug, monkeypatch):
    def lane(self, peer, rows):
        is_large = envelope_batcher._size(rows[0][0]) > envelope.BATCH_BYTES_MAX
        return Lane.BULK if is_large and bug == "is overtaken" else Lane.NORMAL

    monkeypatch.setattr(envelope_batcher.EnvelopeBatcher, "_lane", lane)
    with pytest.raises((AssertionError, quorate.Unavailable)):
        run_scenario(call_over_slow_links())
