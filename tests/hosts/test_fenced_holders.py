"""A fence covers its holder however the program is written: see `fenced_holders.py`."""

import asyncio
from contextlib import nullcontext

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.coordination import locks
from quorate.core.group import borrowed_claims
from quorate.core.machine import request_ids
from quorate.core.system import fence
from quorate.core.version import COMMAND_VERSION_MIN
from quorate.hosts.agents.activation import caller_fence, shared_commit, turn_runner
from quorate.hosts.agents.messaging import fenced_asks, proxy
from quorate.hosts.agents.state import commit
from quorate.hosts.runs import local_runs
from tests.async_tests import run_test
from tests.hosts import fenced_holders as scenarios
from tests.hosts.fenced_holders import gate, start
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST

pytestmark = pytest.mark.slow


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
@pytest.mark.parametrize("scenario", scenarios.SCENARIOS)
async def test_on_hosts(scenario, count, **settings):
    async with VirtualCluster.local(count, **FAST, **settings) as cluster:
        hosts = [*cluster.hosts.values()]
        await scenario(hosts[0], hosts[-1])


@pytest.mark.parametrize("stops_itself", [True, False])
async def test_only_a_holder_that_stops_its_own_host_is_freed(stops_itself):
    async with VirtualCluster.local(3, **FAST) as cluster:
        a, b, _ = cluster.hosts.values()
        await a.lock("l").acquire()
        await (a.stop() if stops_itself else asyncio.create_task(a.stop()))
        with nullcontext() if stops_itself else pytest.raises(quorate.LockLost):
            await b.kv.put("k", 1, retry=5)
        assert await b.kv.get("k", default=0) == stops_itself


async def accept(*_):
    pass


def nothing(*_):
    pass


BUGS = {
    "acquire": (scenarios.acquire_fences_until_the_release, locks, "begin_hold", nothing),
    "release": (scenarios.acquire_fences_until_the_release, locks, "end_hold", nothing),
    "hand on": (
        scenarios.a_lock_that_is_handed_on_frees_both_tasks,
        fence,
        "drop_given_up",
        nothing,
    ),
    "again": (scenarios.taking_a_lost_lock_again_replaces_its_fence, fence, "_is_over", nothing),
    "next turn": (scenarios.a_turn_leaves_no_fence_to_the_next, turn_runner, "drop_holds", nothing),
    "entry": (scenarios.a_turn_is_refused_on_entry, turn_runner, "check_claims", accept),
    "run": (scenarios.a_turn_is_refused_on_entry, local_runs, "check_claims", accept),
    "commit": (scenarios.a_turn_is_refused_when_it_writes, commit, "borrowed_fence", nothing),
    "revoked": (
        scenarios.a_revoked_lock_refuses_the_turn_that_outlives_its_release,
        *(borrowed_claims, "is_clean", lambda _: True),
    ),
    "shared": (scenarios.a_refused_turn_fails_no_other, shared_commit, "FENCE", "other"),
    "tell": (scenarios.a_known_loss_stops_messages_at_the_sender, proxy, "refuse_if_lost", nothing),
    "no record": (
        scenarios.nothing_is_refused_after_a_clean_release,
        *(borrowed_claims, "was_released", nothing),
    ),
    "timeout": (
        scenarios.a_turn_outlives_its_cancelled_ask_and_the_release,
        *(fenced_asks, "_may_continue", nothing),
    ),
    "nested": (scenarios.the_ask_of_a_turn_outlives_the_release, caller_fence, "LEAVES_ASKS", 0),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_scenario_catches_its_injected_bug(monkeypatch, bug):
    scenario, *patch = BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises((AssertionError, pytest.fail.Exception, quorate.LockLost)):
        run_test(test_on_hosts, scenario=scenario, count=1)


@pytest.mark.parametrize(
    "scenario",
    [
        scenarios.a_turn_is_refused_when_it_writes,
        scenarios.nothing_is_refused_after_a_clean_release,
    ],
)
async def test_before_the_switch(scenario):
    await test_on_hosts(scenario, 3, command_version_max=COMMAND_VERSION_MIN)


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("name", ["account", "eventual"])
async def test_a_paused_holder_does_not_follow_its_successor(count, name):
    async def hold():
        async with holder.lock("l"):
            await holder.agents.get(name).put("first")
            await pause(1)
            await holder.agents.get(name).put("late")

    async with VirtualCluster.local(count, **FAST) as cluster:
        host, holder, successor, *_ = cluster.hosts.values()
        await start(host, host)
        late = asyncio.create_task(hold())
        cluster.loop.processes.give(late, cluster.loop.processes.of(holder))
        await pause(0.5)
        cluster.world.machines[holder.id].pause()
        async with successor.lock("l"):
            await successor.agents.get(name).put("second")
        cluster.world.machines[holder.id].resume()
        with pytest.raises(quorate.LockLost):
            await late
        assert scenarios.STARTED == ["first", "second"]


async def test_a_host_that_lags_accepts_a_new_holder():
    async with VirtualCluster.local(5, **FAST) as cluster:
        holder = await cluster.leader()
        host = next(host for host in cluster.hosts.values() if host is not holder)
        account, eventual = await start(holder, host)
        machine = host.runtime.group.machine
        holds, answers = machine.holds_claims, iter([False, True] * 2)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(type(machine), "holds_claims", lambda _, c: next(answers) and holds(c))
            async with holder.lock("l"):
                await account.put("k")
                await eventual.put("k")


@pytest.mark.parametrize("has_room", [True, False])
async def test_a_holder_may_die_after_its_release(monkeypatch, has_room):
    """Without room for its record, the lock is still released, and the turn is refused."""
    async with VirtualCluster.local(3, **FAST) as cluster:
        host, holder, _ = cluster.hosts.values()
        account, _ = await start(holder, host)
        if not has_room:
            monkeypatch.setattr(request_ids, "REQUESTS_BYTES_MAX", 0)
        entered, go = gate("k")
        async with holder.lock("l", ttl=2):
            pending = account.ask.put("k")
            await entered.wait()
        await cluster.kill(holder)
        async with host.lock("l", timeout=5):
            await pause(3)
        go.set()
        pending.cancel()
        assert await host.agents.get("account").get("k") == (1 if has_room else None)
