"""Agent state is strong unless the program says otherwise, and allows as much as eventual state."""

import asyncio
import gc
import weakref
from contextlib import asynccontextmanager, suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.replica import redo_log
from quorate.hosts.agents.state.agent_state import AgentState
from quorate.hosts.agents.state.buffer import Draft
from quorate.hosts.agents.state.recovery import StateRecovery
from quorate.hosts.agents.state.recovery_rpc import RecoveryRpc
from tests.async_tests import run_test
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow

receipts = []
noted = []


class Tally(quorate.Agent):
    async def add(self, kind, fails=False):
        if kind == "value":
            await self.state.update("value", lambda count: count + 1, default=0)
        elif kind == "counter":
            await self.state.pn_counter("counter").increment()
        elif kind == "set":
            await self.state.or_set("set").add(await self.count(kind))
        else:
            await self.state.events("log").append(0)
        if fails:
            raise ValueError("rolled back")
        return await self.count(kind)

    async def count(self, kind):
        if kind == "value":
            return await self.state.get("value", default=0)
        if kind == "counter":
            return await self.state.pn_counter("counter").value()
        if kind == "set":
            return len(await self.state.or_set("set").value())
        return await self.state.events("log").version()

    async def write(self, options):
        receipts.append(await self.state.put("key", 1, **options))
        await self.state.pn_counter("counter").increment(**options)

    async def fill(self, keys, size_bytes):
        for key in range(keys):
            await self.state.put(str(key), bytes(size_bytes))

    async def note(self, data):
        noted.append(data)

    async def read(self, after):
        log = self.state.events("log")
        return len(await log.read(after=after)), await log.version()

    async def read_from(self, start):
        return len(await self.state.events("log").read(start))


class Split(Tally):
    partition = "split_brain"


class Sharing(Tally):
    share_commits = True


class Small(Tally):
    state_bytes_max = 100_000


KINDS = ["value", "counter", "set", "log"]


@asynccontextmanager
async def on_a_follower(hosts=3, **settings):
    async with VirtualCluster.local(hosts, **settings) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Tally)
            await host.agents.ready(30)
        leader = await cluster.leader()
        home = next(host for host in cluster.hosts.values() if host is not leader)
        tally = await home.agents.start(Tally, "one", hints={"host": home.id})
        yield cluster, home, tally, leader.agents.get("one").options(timeout=30, retry=30)


@pytest.mark.parametrize("kind", KINDS)
async def test_an_acknowledged_turn_outlives_its_host(kind):
    async with on_a_follower() as (cluster, home, tally, elsewhere):
        acknowledged = await tally.add(kind)
        network = cluster.world.network
        network.block_all(network.of(home.id), 0.0)
        with suppress(quorate.Unavailable):
            acknowledged = await tally.add(kind)
        await cluster.kill(home)
        assert await elsewhere.count(kind) == acknowledged


async def test_a_host_that_lacks_strong_updates_waits_for_a_majority(monkeypatch):
    async with on_a_follower() as (cluster, home, tally, elsewhere):
        leader = await cluster.leader()
        third = next(host for host in cluster.hosts.values() if host not in (home, leader))
        await third.agents.drain()
        replica = leader.runtime.stores.replica

        async def time_out(*_):
            raise quorate.Timeout("the peer is busy")

        asyncio.get_running_loop().call_later(10, monkeypatch.undo)
        monkeypatch.setattr(RecoveryRpc, "ask", time_out)
        monkeypatch.setattr(replica.incoming, "on_message", lambda *_: None)
        for name in ("absorb", "absorb_part"):
            monkeypatch.setattr(replica, name, lambda *_: None)
        for _ in range(3):
            await tally.add("set")
            await pause(0.1)
        await cluster.kill(home)
        assert await elsewhere.count("set") == 3


@pytest.mark.parametrize(
    ("cls", "options", "is_strong"),
    [
        (Tally, {}, True),
        (Tally, {"durable": True}, True),
        (Tally, {"consistency": "eventual", "wait_for": 2}, False),
        (Split, {"durable": False}, False),
        (Tally, {"consistency": "eventual"}, False),
        (Split, {}, False),
    ],
)
async def test_what_an_unset_level_means(cls, options, is_strong):
    async with one_on_b(cls) as (_, tally):
        await tally.write(options)
        assert (receipts[-1].level == "strong") == (receipts[-1].index is not None) == is_strong


@pytest.mark.parametrize("options", [{"durable": False}, {"wait_for": 2}])
async def test_an_option_of_weak_writes_needs_a_named_level(options):
    async with one_on_b(Tally) as (_, tally):
        with pytest.raises(quorate.UsageError, match="only to weak writes"):
            await tally.write(options)
        await tally.options(consistency="eventual").write(options)
        assert receipts[-1].index is None


async def test_an_agent_that_is_started_with_split_brain_is_eventual():
    async with one_on_b(Tally, partition="split_brain") as (_, tally):
        await tally.write({})
        assert receipts[-1].index is None


@pytest.mark.parametrize("kind", KINDS)
async def test_turns_that_share_a_commit_see_each_other_and_fail_alone(kind):
    async with one_on_b(Sharing) as (cluster, tally):
        await tally.add(kind)
        calls = [tally.add(kind, fails=number % 4 == 0) for number in range(80)]
        counts = await asyncio.gather(*calls, return_exceptions=True)
        assert [count for count in counts if type(count) is int] == list(range(2, 62))
        assert cluster.hosts["b"].runtime.agents.live["one"].commits < 20
        await cluster.kill("b")
        assert await tally.options(timeout=30, retry=30).count(kind) == 61


async def test_eventual_state_that_becomes_strong_counts_once():
    async with one_on_b(Small) as (_, tally):
        await tally.options(consistency="eventual").fill(9, 10_000)
        await tally.fill(9, 10_000)
        with pytest.raises(quorate.LimitExceeded):
            await tally.fill(11, 10_000)


async def test_a_log_of_eventual_events_keeps_its_version_and_cursors():
    async with one_on_b(Tally) as (_, tally):
        eventual = tally.options(consistency="eventual")
        cursors = [await eventual.add("log") for _ in range(4)]
        assert await tally.read(cursors[1]) == (2, cursors[3])
        with pytest.raises(quorate.UsageError, match="no strong event 2"):
            await tally.read(2)
        assert await tally.read_from(2) == 4  # a stamp
        version = await tally.add("log")
        assert sum(version.values()) == 5
        assert [(await tally.read(after))[0] for after in (cursors[1], version)] == [3, 0]


@pytest.mark.parametrize(
    ("bug", "test", "arguments"),
    [
        (
            (AgentState, "_can_be_strong", False),
            test_an_acknowledged_turn_outlives_its_host,
            {"kind": "value"},
        ),
        (
            (AgentState, "is_strong", False),
            test_an_acknowledged_turn_outlives_its_host,
            {"kind": "counter"},
        ),
        (
            (Draft, "absorb", lambda *_: None),
            test_turns_that_share_a_commit_see_each_other_and_fail_alone,
            {"kind": "counter"},
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, bug, test, arguments):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        run_test(test, **arguments)


async def test_a_recovery_that_ignores_a_gap_is_found(monkeypatch):
    monkeypatch.setattr(StateRecovery, "_refuse_gap", lambda *_: None)
    with pytest.raises(AssertionError):
        await test_a_host_that_lacks_strong_updates_waits_for_a_majority(monkeypatch)


async def test_strong_updates_share_syncs_and_never_wait_for_the_timer(monkeypatch):
    monkeypatch.setattr(redo_log, "DEFER_S", 20)
    async with on_a_follower() as (_, home, tally, _):
        log, now = home.runtime.stores.replica.log, asyncio.get_running_loop().time
        first_group, began = log.group, now()
        for _ in range(60):
            await tally.add("counter")
        assert 0 < log.group - first_group <= 20 and now() - began < 10


async def test_an_idle_agent_does_not_keep_its_last_arguments():
    async with on_a_follower() as (_, _, tally, _):
        await tally.note([1, 2, 3])
        await pause(0.1)
        holders = [holder for holder in gc.get_referrers(noted[-1]) if holder is not noted]
        assert all(getattr(holder, "cr_running", False) for holder in holders), "only this test"


async def test_a_typed_proxy_is_reused_unless_it_has_start_options():
    async with on_a_follower() as (_, home, _, _):
        get = home.agents.get
        with_hints = get(Tally, "two", hints={"host": home.id})
        assert get(Tally, "two") is get(Tally, "two") is not with_hints
        assert get(Tally, "two", hints={"host": "a"}) is not get(Tally, "two") is not get("two")


async def test_a_proxy_is_freed_without_the_garbage_collector():
    async with on_a_follower() as (_, _, tally, _):
        proxy = tally.options()
        functions = [weakref.ref(way.count) for way in (proxy, proxy.tell, proxy.ask)]
        del proxy
        assert [function() for function in functions] == [None] * 3
