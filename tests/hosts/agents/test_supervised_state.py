"""Restarts and new definitions of supervisors and pools keep the state of their agents."""

import asyncio
from contextlib import asynccontextmanager, suppress
from contextvars import Context

import pytest

import quorate
from quorate import Child, Pool, Supervisor, UsageError
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.errors import Unsupported
from quorate.core.group.agent_commands import Bindings
from quorate.core.machine import commands
from quorate.core.values import codec
from quorate.hosts.agents.state import pool_size
from quorate.hosts.agents.state.keys import NAMESPACE, scope_of
from quorate.hosts.api import plan_changes
from quorate.hosts.api import pool as pools
from quorate.hosts.api.agent_service import AgentService
from quorate.hosts.api.peer_requests import AgentRpc
from quorate.hosts.api.supervisor import Keeper
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

STARTS, ACTIVATIONS, OUTAGES = [], [], {}
"""`OUTAGES` has the number of activations of each agent that are still to fail."""


class Ledger(quorate.Agent):
    restarts_max = 1

    async def on_start(self):
        if OUTAGES.get("on_start"):
            raise ConnectionError("the database is down")
        STARTS.append(self.name)

    async def on_activate(self):
        if OUTAGES.get(self.name):
            OUTAGES[self.name] -= 1
            raise ConnectionError("the database is down")
        ACTIVATIONS.append(self.name.partition("/")[2])

    async def add(self, cents=0):
        total = await self.state.get("total", default=0) + cents
        if cents:
            await self.state.put("total", total)
        return total

    async def record(self):
        await self.state.events("log").append(1)

    async def who(self):
        return self.name


class KeptLedger(Ledger):
    keep_state = True


class Worker(Ledger):
    async def add_later(self, wait_s):
        await pause(wait_s)
        return await self.add(1)

    async def idle(self, wait_s):
        await pause(wait_s)

    async def hire(self, on_orphan):
        helper = await self.agents.start(Ledger, "helper", owner=self, on_orphan=on_orphan)
        await helper.add(5)

    async def notify(self, name):
        self.agents.get(name).options(delivery="exactly_once").tell.refuse()
        await self.state.put("sent", True, consistency="strong")

    async def refuse(self):
        raise ConnectionError("the database is down")

    @quorate.durable
    async def miss_colleague(self):
        raise quorate.AgentNotFound(f"agent {self.name!r} has no colleague")

    @quorate.durable
    async def nap(self, wait_s):
        await pause(wait_s)
        return self.name

    @quorate.durable
    async def route(self, size, is_durable):
        member = self.agents.get(Pool(Worker, size=size), "s").at("ann")
        return await (member.nap(0) if is_durable else member.who())


@asynccontextmanager
async def started(plan, size=1, **settings):
    OUTAGES.clear()
    async with VirtualCluster.local(size, **FAST, **settings) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Ledger)
            host.agents.register(Worker)
        agents = cluster.hosts["a"].agents
        handle = await agents.start(plan, "s")
        STARTS.clear()
        ACTIVATIONS.clear()
        yield cluster, agents, handle


async def add(agents, keys, cents=0):
    return [await agents.get(f"s/{key}").add(cents) for key in keys]


async def fail(cluster, name, times):
    """Unload the agent, and let its next activations raise."""
    OUTAGES[name] = times
    host = cluster.hosts[cluster.hosts["a"].agents.look(name).host]
    activations = host.runtime.agents.parts.activations
    activations.lose(activations.live[name])
    with suppress(quorate.StartFailed):
        await host.agents.get(name).add()


def redefine(agents, plan):
    return agents.start(plan, "s", on_conflict="replace")


# --- restarts -------------------------------------------------------------------------------------


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.parametrize(
    ("strategy", "again"),
    [("one_for_one", "b"), ("rest_for_one", "b c/0"), ("one_for_all", "a b c/0")],
)
async def test_a_strategy_restarts_its_children_in_order_and_in_place(strategy, again, is_stopped):
    plan = Supervisor({"a": Ledger, "b": Ledger, "c": Pool(Ledger, size=1)}, strategy=strategy)
    async with started(plan, 3) as (cluster, agents, _):
        keys = ["a", "b", "c/0"]
        await add(agents, keys, 5)
        await (agents.stop("s/b") if is_stopped else fail(cluster, "s/b", 2))
        await pause(9)
        assert again.split() == ACTIVATIONS
        assert (["s/b"] if is_stopped else []) == STARTS
        assert await add(agents, keys) == [5, 0 if is_stopped else 5, 5]


@pytest.mark.heavy_if(lambda plan: isinstance(plan, Pool))
@pytest.mark.parametrize(
    "plan",
    [Supervisor({"0": Ledger, "1": Ledger}), Pool(Ledger, size=2)],
    ids=["supervisor", "pool"],
)
async def test_giving_up_leaves_the_child_failed_until_it_is_needed(plan):
    async with started(plan) as (cluster, agents, _):
        await add(agents, "01", 5)
        await fail(cluster, "s/0", 100)
        await pause(30)
        assert OUTAGES.pop("s/0") == 100 - 6 * 2
        await pause(60)
        assert agents.look("s/0").status == "failed"
        assert await add(agents, "01") == [5, 5]
        await pause(3)
        await fail(cluster, "s/0", 2)  # it is supervised again
        await pause(5)
        assert (ACTIVATIONS, STARTS) == (["0", "0"], [])


async def test_a_child_that_cannot_start_does_not_delete_its_siblings():
    async with started(Supervisor({"a": Ledger, "b": Ledger}, restarts_max=2)) as (_, agents, _):
        await add(agents, "a", 5)
        OUTAGES["on_start"] = True
        await agents.stop("s/b")
        await pause(9)
        assert getattr(agents.look("s"), "status", None) == "failed"
        OUTAGES.clear()
        await redefine(agents, Supervisor({"a": Ledger, "c": Ledger}))
        assert await add(agents, "ac") == [5, 0]


async def test_a_start_that_its_supervisor_failed_to_record_is_kept(monkeypatch):
    check = Keeper._check_children

    async def failing_check(self):
        await check(self)
        if STARTS:
            raise quorate.NoQuorum("its commit was refused")

    async with started(Supervisor({"a": Ledger})) as (_, agents, _):
        monkeypatch.setattr(Keeper, "_check_children", failing_check)
        await agents.stop("s/a")
        await pause(1)
        await add(agents, "a", 5)
        await pause(5)
        assert (await add(agents, "a"), STARTS) == ([5], ["s/a"])


async def test_a_host_without_restarts_in_place_keeps_all_state(monkeypatch):
    async def unsupported(*_):
        raise Unsupported("agent.restart")

    monkeypatch.setattr(AgentRpc, "restart", unsupported)
    plan = Supervisor({"a": Ledger, "b": Ledger}, strategy="one_for_all")
    async with started(plan) as (cluster, agents, _):
        await add(agents, "ab", 5)
        await fail(cluster, "s/b", 2)
        await pause(5)
        assert await add(agents, "ab") == [5, 5]


# --- new definitions ------------------------------------------------------------------------------


async def test_a_resize_of_members_with_state_needs_consent():
    async with started(Pool(Ledger, size=1), 3) as (cluster, agents, _):
        pool = await redefine(agents, Pool(Ledger, size=2))
        old = cluster.hosts["b"].agents.get(Pool(Ledger, size=2), "s")
        assert await old.all.add(5) == [5, 5]
        for plan in (
            Pool(Ledger, size=3),
            Pool(Ledger, size=2, args={"x": 1}),
            Supervisor({"0": Ledger}),
        ):
            with pytest.raises(UsageError, match="'s/0' has state"):
                await redefine(agents, plan)
        await redefine(agents, Pool(Ledger, size=2))
        assert await pool.all.add() == [5, 5]
        pool = await redefine(agents, Pool(Ledger, size=3, move_keys=True))
        assert await pool.all.add() == [5, 5, 0]
        for other in (old, agents.get(Pool(Ledger, size=4), "s")):
            with pytest.raises(UsageError, match="has 3 members"):
                await other.at("ann").add(1)
        await cluster.kill(agents.look("s").host)
        agents = cluster.hosts["c" if agents.look("s").host != "c" else "b"].agents
        await pause(5)
        pool = await redefine(agents, Pool(Ledger, size=1, move_keys=True))
        assert (await pool.all.add(), agents.count("s/")) == ([5], 1)


async def test_no_write_slips_past_the_state_check_of_a_resize():
    async with started(Pool(Worker, size=2), 3) as (cluster, agents, _):
        pool = cluster.hosts["b"].agents.get(Pool(Worker, size=2), "s")
        keys = {await pool.at(key).who(): key for key in "abcdefgh"}
        busy = asyncio.ensure_future(pool.at(keys["s/0"]).idle(2))
        resize = asyncio.ensure_future(redefine(agents, Pool(Worker, size=1)))
        await pause(1)  # only "s/1" has been checked
        with pytest.raises(UsageError, match="has 1 members, not 2"):
            await pool.at(keys["s/1"]).add(5)
        await asyncio.gather(busy, resize)


DROPS = {
    "shrunk pool": (Pool(Worker, size=2), Pool(Worker, size=1), "s/1"),
    "dropped child": (Supervisor({"0": Worker, "1": Worker}), Supervisor({"a": Ledger}), "s/1"),
    "owned agent": (Supervisor({"0": Worker, "1": Worker}), Supervisor({"a": Ledger}), "helper"),
    "other type": (Pool(Worker, size=2), Supervisor({"a": Ledger}), "s/1"),
}


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("moment", ["during the check", "before the stop", "before a late stop"])
@pytest.mark.parametrize("drop", DROPS)
async def test_a_direct_write_is_refused_or_survives_a_new_definition(drop, moment):
    old_plan, new_plan, name = DROPS[drop]

    async def write():
        with suppress(quorate.AgentNotFound):
            totals.append(await agents.get(name).options(timeout=50).add(5))

    async def write_before_stop(*args, **options):
        patch.undo()
        writes.append(Context().run(asyncio.ensure_future, write()))
        await pause(1 if moment == "before the stop" else 25)
        return await stop(*args, **options)

    totals, writes, stop = [], [], Bindings.stop
    async with started(old_plan, 3) as (_, agents, _):
        await agents.start(Ledger, "helper", owner="s/1")
        with pytest.MonkeyPatch.context() as patch:
            if moment != "during the check":
                patch.setattr(Bindings, "stop", write_before_stop)
            busy = asyncio.ensure_future(agents.get("s/0").idle(2))
            change = asyncio.ensure_future(redefine(agents, new_plan))
            await pause(1)
            if moment == "during the check":
                await write()
            _, outcome = await asyncio.gather(busy, change, return_exceptions=True)
            await asyncio.gather(*writes)
        assert bool(totals) == (moment != "before the stop")
        assert isinstance(outcome, quorate.QuorateError) == bool(totals)
        if totals:
            assert agents.look(name) and await agents.get(name).add() == 5
            assert await agents.get(Worker, "s/0").who() == "s/0"


class Front(quorate.Agent):
    async def on_stop(self, reason):
        answers.append(await self.agents.get("s/back").who())


answers = []


async def test_a_dropped_child_can_call_an_earlier_one_while_it_stops():
    answers.clear()
    async with VirtualCluster.local(1) as cluster:
        agents = cluster.hosts["a"].agents
        await agents.start(Supervisor({"back": Worker, "front": Front}), "s")
        await redefine(agents, Supervisor({"a": Ledger}))
        assert answers == ["s/back"]
        assert not agents.look("s/back")


async def test_a_refused_resize_only_delays_the_calls():
    async with started(Pool(Worker, size=2)) as (_, agents, pool):
        caller = await agents.start(Worker, "caller")
        home = await caller.route(2, False)
        first = asyncio.ensure_future(pool.at("ann").add_later(2))
        await pause(0.1)
        resize = asyncio.ensure_future(redefine(agents, Pool(Worker, size=3)))
        await pause(0.5)
        calls = pool.any.who(), caller.route(2, False), pool.at("ann").add(1)
        assert (await asyncio.gather(*calls))[1:] == [home, 2]
        with pytest.raises(UsageError, match="has state"):
            await resize
        assert await first == 1


async def test_a_pool_takes_calls_again_after_an_interrupted_resize():
    async with started(Pool(Worker, size=3), 3) as (cluster, agents, _):
        keeper_host = agents.look("s").host
        agents = cluster.hosts["c" if keeper_host != "c" else "b"].agents
        pool = agents.get(Pool(Worker, size=3), "s")
        names = await pool.all.who()
        member = next(name for name in names if agents.look(name).host != keeper_host)
        busy = asyncio.ensure_future(agents.get(member).options(timeout=9).idle(3))
        resize = asyncio.ensure_future(redefine(agents, Pool(Worker, size=4)))
        await pause(1)
        await cluster.kill(keeper_host)
        await asyncio.gather(busy, resize, return_exceptions=True)
        await pause(5)
        assert await pool.all.who() == names


async def test_every_call_with_the_old_size_raises():
    async with started(Pool(Worker, size=2)) as (_, agents, pool):
        caller = await agents.start(Worker, "caller")
        home = await pool.at("ann").who()
        assert [await caller.route(2, kind) for kind in (False, True)] == [home, home]
        await redefine(agents, Pool(Worker, size=3))
        for call in (
            pool.any.who,
            pool.prefer("ann").who,
            lambda: caller.route(2, False),
            lambda: caller.route(2, True),
        ):
            with pytest.raises(UsageError, match="has 3 members, not 2"):
                await call()


@pytest.mark.parametrize("loss", ["state", "an open run", "a pending message"])
async def test_a_child_with_dependants_or_work_is_not_dropped(loss):
    async with started(Supervisor({"a": Worker})) as (_, agents, _):
        child = agents.get(Worker, "s/a")
        if loss == "state":
            await child.hire("stop")
        elif loss == "an open run":
            with suppress(quorate.RunStarted):
                await child.options(timeout=1).nap(100)
        else:
            await agents.get(Worker, "sender").notify("s/a")
        with pytest.raises(UsageError, match=f"has {loss}, and"):
            await redefine(agents, Supervisor({"b": Ledger}))


@pytest.mark.parametrize("on_orphan", ["continue", "adopt"])
async def test_finished_work_and_surviving_agents_do_not_block_a_definition(on_orphan):
    async with started(Supervisor({"a": Worker})) as (_, agents, _):
        await agents.get("s/a").hire(on_orphan)
        await agents.get(Worker, "s/a").nap(0)
        await redefine(agents, Supervisor({"b": Ledger}))
        assert await agents.get("helper").add() == 5


@pytest.mark.parametrize("is_nested", [False, True])
async def test_a_new_child_that_cannot_start_is_reported(is_nested):
    def plan(**children):
        return Supervisor({"t": Supervisor(children)} if is_nested else children)

    keys = ["t/a", "t/b"] if is_nested else ["a", "b"]
    async with started(plan(a=Ledger)) as (_, agents, _):
        await add(agents, keys[:1], 5)
        OUTAGES["on_start"] = True
        with pytest.raises(quorate.StartFailed, match="the database is down"):
            await redefine(agents, plan(a=Ledger, b=Ledger))
        OUTAGES.clear()
        await pause(5)
        assert await add(agents, keys) == [5, 0]


async def test_kept_state_blocks_only_a_resize():
    async with started(Pool(KeptLedger, size=2)) as (_, agents, pool):
        await pool.all.add(5)
        pool = await redefine(agents, Pool(KeptLedger, size=2, args={"x": 1}))
        for number in (1, 2):
            with pytest.raises(UsageError, match="move_keys"):
                await redefine(agents, Pool(KeptLedger, size=3, args={"x": number}))
        assert await pool.all.add() == [5, 5]


async def test_an_event_log_is_state():
    async with started(Pool(Ledger, size=1)) as (_, agents, pool):
        await pool.any.record()
        with pytest.raises(UsageError, match="move_keys"):
            await redefine(agents, Pool(Ledger, size=2))


async def test_an_event_log_behind_many_tombstones_is_state():
    async with started(Pool(Ledger, size=1)) as (cluster, agents, pool):
        await pool.any.record()
        group = cluster.hosts["a"].runtime.group
        scope = scope_of("s/0", group.machine.agent("s/0").life, kept=False)
        for number in range(120):
            tombstone = commands.put(f"{scope}/a{number}", codec.dumps([1, None]), ns=NAMESPACE)
            await group.propose(tombstone, 64, None)
        with pytest.raises(UsageError, match="move_keys"):
            await redefine(agents, Pool(Ledger, size=2))


async def test_a_new_definition_of_a_supervisor_keeps_its_children():
    def plan(size=1, move_keys=False, **children):
        return {"p": Pool(Ledger, size=size, move_keys=move_keys), **children}

    async with started(Supervisor(plan(a=Ledger, b=Ledger))) as (_, agents, _):
        await add(agents, ["a", "p/0"], 5)
        for children in (
            plan(),
            plan(a=Child(Ledger, args={"x": 1})),
            plan(2, a=Ledger),
            {"a": Ledger},
        ):
            with pytest.raises(UsageError, match="has state"):
                await redefine(agents, Supervisor(children))
        assert agents.count("s/") == 4
        await redefine(
            agents, Supervisor(plan(2, True, a=Ledger, c=Ledger), strategy="one_for_all")
        )
        assert await add(agents, ["a", "c", "p/0", "p/1"]) == [5, 0, 5, 0]
        assert agents.look("s/b") is None
        await redefine(agents, Supervisor({"c": Ledger}, discard_state=True))
        assert [one.name for one in agents.list("s/*")] == ["s/c"]


async def test_before_the_upgrade_is_finished_only_a_pool_without_state_is_resized():
    async with started(Pool(Ledger, size=1), command_version_max=12) as (_, agents, _):
        pool = await redefine(agents, Pool(Ledger, size=2))
        await pool.all.add(5)
        with pytest.raises(UsageError, match="upgrade is not finished"):
            await redefine(agents, Pool(Ledger, size=3, move_keys=True))
        assert await pool.all.add() == [5, 5]


# --- routing --------------------------------------------------------------------------------------


async def test_a_key_has_one_member_under_load_and_while_that_member_is_down():
    async with started(Pool(Ledger, size=4)) as (cluster, agents, pool):
        home = await pool.at("ann").who()
        totals = await asyncio.gather(*(pool.at("ann").add(1) for _ in range(100)))
        assert totals == list(range(1, 101))
        await agents.stop(home)
        assert await pool.at("ann").who() == home
        await fail(cluster, home, 100)
        with pytest.raises(quorate.StartFailed):
            await pool.at("ann").who()
        assert await pool.prefer("ann").who() != home


async def test_a_run_whose_error_reads_like_a_refusal_is_not_repeated():
    async with started(Pool(Worker, size=2)) as (cluster, _, pool):
        with pytest.raises(quorate.AgentNotFound, match="no colleague"):
            await pool.any.miss_colleague()
        assert len(await cluster.hosts["a"].runs.list()) == 1


# --- injected bugs --------------------------------------------------------------------------------


async def stop_instead(service, name, *_):
    await service.stop(name, "restarted")


async def stop_supervisor(keeper, why, _):
    await keeper.stop(why)


async def nothing(*_):
    return ""


@pytest.mark.parametrize(
    ("bug", "test", "arguments"),
    [
        (
            (AgentService, "restart_in_place", stop_instead),
            test_a_strategy_restarts_its_children_in_order_and_in_place,
            {"strategy": "one_for_one", "again": "b", "is_stopped": False},
        ),
        (
            (Keeper, "_give_up", stop_supervisor),
            test_a_child_that_cannot_start_does_not_delete_its_siblings,
            {},
        ),
        ((plan_changes, "_loss_of", nothing), test_an_event_log_is_state, {}),
        ((pool_size, "check_call", lambda *_: None), test_every_call_with_the_old_size_raises, {}),
        (
            (Keeper, "_hold_calls", nothing),
            test_no_write_slips_past_the_state_check_of_a_resize,
            {},
        ),
        (
            (plan_changes, "may_lose_state", lambda *_: True),
            test_a_direct_write_is_refused_or_survives_a_new_definition,
            {"drop": "dropped child", "moment": "before the stop"},
        ),
        (
            (pools._StrictRoute, "_is_strict", False),
            test_a_key_has_one_member_under_load_and_while_that_member_is_down,
            {},
        ),
    ],
    ids=[
        "a restart stops",
        "giving up stops",
        "state is overlooked",
        "a stale size",
        "calls race",
        "direct writes race",
        "keys spill",
    ],
)
def test_an_injected_bug_is_detected(bug, test, arguments, monkeypatch):
    monkeypatch.setattr(*bug)
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        run_test(test, **arguments)
