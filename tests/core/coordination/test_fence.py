"""The cluster checks the lock of each write inside a block. Clients: `tests/hosts/client`."""

import asyncio
from contextlib import nullcontext
from contextvars import copy_context
from random import Random

import pytest

import quorate
from quorate import LockLost
from quorate.chaos.selftest.mutants.coordination import UncheckedClaims
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.coordination import claims
from quorate.core.machine import machine, request_ids
from quorate.core.system import fence
from tests.amounts import SOAK
from tests.async_tests import run_test
from tests.core.coordination import fence_support as scenarios
from tests.core.coordination.fence_support import deafen, lost_context, revoke
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST

pytestmark = pytest.mark.slow


def hosts(count=1, **settings):
    return VirtualCluster.local(count, **FAST, **settings)


def now():
    return asyncio.get_running_loop().time()


@pytest.mark.parametrize("scenario", scenarios.SCENARIOS)
async def test_on_a_host(scenario):
    async with hosts() as cluster:
        await scenario(cluster.hosts["a"], cluster.hosts["a"])


async def test_a_campaign_fences_the_writes_of_a_follower():
    async with hosts(3) as cluster:
        leader = await cluster.leader()
        follower = next(host for host in cluster.hosts.values() if host is not leader)
        await scenarios.the_cluster_refuses_every_write(follower, leader, is_campaign=True)


def test_a_check_on_the_sender_is_not_enough(monkeypatch):
    monkeypatch.setattr(machine, "ClaimChecks", UncheckedClaims)
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        run_test(test_on_a_host, scenario=scenarios.the_cluster_refuses_every_write)


async def test_a_lock_fences_all_hosts_of_its_cluster_and_no_other_cluster():
    another = VirtualCluster(1, FAST, seed=7, loop=asyncio.get_running_loop())
    async with hosts(3) as cluster, another as other:
        context = await lost_context(cluster.hosts["a"], cluster.hosts["a"])
        await asyncio.create_task(other.hosts["a"].kv.put("k", 1), context=context.copy())
        with pytest.raises(LockLost):
            await asyncio.create_task(cluster.hosts["b"].kv.put("k", 1), context=context.copy())


async def test_a_listener_inherits_no_fence():
    async with hosts() as cluster:
        host, contexts = cluster.hosts["a"], []
        host.store("s").on_change(lambda *_: contexts.append(copy_context()))
        async with host.lock("l"):
            await host.store("s").put("weak", 1, consistency="eventual")
            await host.store("s").put("strong", 1)
        assert contexts and not any(context.get(fence.current_fence) for context in contexts)


# --- revocation and waiting -----------------------------------------------------------------------


@pytest.mark.parametrize("is_leader_killed", [False, True])
async def test_a_revoked_lock_of_a_silent_holder_lasts_as_long_as_its_lease(is_leader_killed):
    async with hosts(3) as cluster:
        leader = await cluster.leader()
        holder, waiter = (host for host in cluster.hosts.values() if host is not leader)
        began = now()
        await holder.lock("l").acquire()
        await pause(2)
        await revoke(waiter)
        if is_leader_killed:
            await cluster.kill(leader)
        async with waiter.lock("l"):
            assert 10 <= now() - began < (15 if is_leader_killed else 11.5)


async def test_the_holders_own_revocation_frees_its_lock_at_once():
    async with hosts(3) as cluster:
        a, b, _ = cluster.hosts.values()
        await a.lock("l").acquire()
        await (await a.leases.session()).revoke()
        await b.lock("l", timeout=0).acquire()


async def test_a_revoked_lock_is_no_key_with_a_deadline(monkeypatch):
    async with hosts() as cluster:
        host = cluster.hosts["a"]
        await host.kv.put("key", 1, ttl=2)
        monkeypatch.setattr(host.runtime.group, "new_id", lambda: 1)
        await host.lock("\0key").acquire()
        await revoke(host, "\0key")
        await pause(1)
        assert await host.kv.get("key") == 1
        await pause(2)
        assert await host.kv.get("key") is None


async def test_the_default_wait_is_a_minute():
    async with hosts() as cluster, cluster.hosts["a"].lock("l"):
        began = now()
        with pytest.raises(quorate.Timeout):
            await cluster.hosts["a"].lock("l").acquire()
        assert 60 <= now() - began < 61


@pytest.mark.parametrize("is_cancelled_first", [False, True])
async def test_a_cancellation_from_outside_stays_one(is_cancelled_first):
    async def hold():
        async with host.lock("l"):
            await asyncio.Event().wait()

    async with hosts() as cluster:
        host = cluster.hosts["a"]
        task = asyncio.create_task(hold())
        await pause(1)
        events = [lambda: host.leases.lose_all("of a test"), task.cancel]
        for event in events[::-1] if is_cancelled_first else events:
            event()
        await asyncio.wait([task])
        assert task.cancelled()


async def test_a_task_group_whose_writes_are_refused_ends_with_lock_lost():
    async with hosts() as cluster:
        deafen(host := cluster.hosts["a"])
        with pytest.raises(LockLost):
            async with host.lock("l"), asyncio.TaskGroup() as tasks:
                await revoke(host)
                for key in "ab":
                    tasks.create_task(host.kv.put(key, 1))


async def test_a_handle_that_is_entered_again_releases_at_the_end_of_the_inner_block():
    async with hosts() as cluster, cluster.hosts["a"].lock("l") as lock:
        await lock.release()
        async with lock:
            pass
        assert await lock.holders() == []


@pytest.mark.parametrize("ttl", [None, 60])
@pytest.mark.parametrize("is_revoked", [False, True])
async def test_a_resent_release_has_its_first_result(monkeypatch, ttl, is_revoked):
    async def lose_the_answer(*args):
        monkeypatch.undo()
        await host.runtime.group.propose(*args)
        raise quorate.OutcomeUnknown("of a test")

    async with hosts() as cluster:
        deafen(host := cluster.hosts["a"])
        with pytest.raises(LockLost) if is_revoked else nullcontext():
            async with host.lock("l", ttl=ttl):
                context = copy_context()
                if is_revoked:
                    await revoke(host)
                monkeypatch.setattr(host.runtime.group, "propose", lose_the_answer)
        with pytest.raises(LockLost) if is_revoked else nullcontext():
            await asyncio.create_task(host.kv.put("k", 1), context=context)


async def test_a_write_waits_for_a_release_only_until_its_deadline():
    async with hosts(3) as cluster:
        host = cluster.hosts["a"]
        async with host.lock("l"):
            context = copy_context()
            await cluster.kill("b")
            await cluster.kill("c")
        began = now()
        with pytest.raises(quorate.Timeout, match="release of lock 'l'"):
            await asyncio.create_task(host.kv.put("k", 1, timeout=1), context=context)
        assert now() - began < 1.1


async def test_a_lock_is_released_when_request_ids_have_run_out(monkeypatch):
    monkeypatch.setattr(request_ids, "REQUESTS_BYTES_MAX", 0)
    async with hosts() as cluster:
        async with cluster.hosts["a"].lock("l") as lock:
            pass
        assert await lock.holders() == []


async def test_holders_and_waiters_learn_that_their_host_is_stopping():
    async def hold():
        async with host.lock("l"):
            await asyncio.Event().wait()

    async with hosts() as cluster:
        host = cluster.hosts["a"]
        tasks = [asyncio.create_task(hold()) for _ in range(2)]
        await pause(1)
        await host.stop()
        errors = await asyncio.gather(*tasks, return_exceptions=True)
        assert {type(error) for error in errors} == {LockLost, quorate.LeaseExpired}
        assert all("the host is stopping" in str(error) for error in errors)


# --- agents ---------------------------------------------------------------------------------------


class Writer(quorate.Agent):
    async def write(self, key):
        await HOSTS[0].kv.put(key, 1)

    @quorate.durable
    async def run(self, key):
        await quorate.step("write", self.write, key)

    async def defer(self):
        host = HOSTS[0]
        with pytest.raises(LockLost):
            async with host.lock("l", ttl=60):
                await self.state.put("state", 1)
                await host.queue("q").put("job", delivery="exactly_once")
                await host.topic("t").publish("s", "message", consistency="strong")
                await revoke(host)
                await asyncio.Event().wait()

    async def read(self):
        return await self.state.get("state")


HOSTS = []


async def test_an_agent_inherits_no_fence_and_its_commit_has_none():
    async with hosts() as cluster:
        HOSTS[:] = [host := cluster.hosts["a"]]
        host.agents.register(Writer)
        context = await lost_context(host, host)
        writer = await asyncio.create_task(host.agents.start(Writer, "writer"), context=context)
        await writer.write("turn")
        await writer.run("step")
        assert await host.kv.get_many(["turn", "step"]) == {"turn": 1, "step": 1}
        await writer.defer()
        assert await writer.read() == 1
        assert (await anext(host.queue("q").take())).value == "job"
        assert (await anext(host.topic("t").watch(after=0))).value == "message"
        HOSTS.clear()


# --- generated programs ---------------------------------------------------------------------------


async def program(host, rng, tasks, depth=0):
    """Write, start tasks that may outlive their block, cancel some, and take further locks."""
    writes = scenarios.writes_of(host) | scenarios.WEAK_WRITES
    del writes["large put"]
    writes["hot"] = lambda one, _: one.kv.update("hot", lambda n: n + 1, default=0)
    writes["hot store"] = lambda one, _: one.store("s").update("hot", lambda n: n + 1, default=0)
    for _ in range(rng.randint(1, 4)):
        step = rng.choice(("write", "write", "task", "lock", "sleep") if depth < 4 else ("write",))
        if step == "write":
            name = rng.choice([*writes, *["hot", "hot store", "job", "publish", "append"] * 3])
            calls = [writes[name](host, f"{rng.random()}") for _ in range(rng.randint(1, 3))]
            tasks += map(asyncio.create_task, calls)
            await asyncio.sleep(0)
            if rng.random() < 0.2:
                tasks[-1].cancel()
        elif step == "task":
            tasks.append(asyncio.create_task(program(host, rng, tasks, depth + 1)))
        elif step == "lock":
            name, ttl = f"{rng.random()}", rng.choice((None, 5))
            claim = rng.choice((host.lock(name, ttl=ttl), host.election(name).campaign(ttl=ttl)))
            async with claim:
                await program(host, rng, tasks, depth + 1)
                if rng.random() < 0.3:
                    await (claim.release() if claim.kind == "lock" else claim.resign())
                    await program(host, rng, tasks, depth + 1)
        else:
            await pause(rng.random() * 0.01)


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(200 if SOAK else 2))
async def test_a_program_on_a_healthy_cluster_never_loses_a_lock(seed):
    async with hosts(3) as cluster:
        rng, tasks = Random(seed), []
        await asyncio.gather(*(program(host, rng, tasks) for host in [*cluster.hosts.values()] * 8))
        while not all(task.done() for task in tasks):
            await asyncio.wait(tasks)
        errors = [task.exception() for task in tasks if not task.cancelled()]
        assert len(tasks) > 50 and not any(errors), [*filter(None, errors)]


def test_a_release_that_waits_for_no_write_is_found(monkeypatch):
    async def release_at_once(grant, lease, drained, release):
        grant.state = "releasing"
        return await release()

    monkeypatch.setattr(claims, "_drain", release_at_once)
    with pytest.raises(AssertionError, match="LockLost"):
        run_test(test_a_program_on_a_healthy_cluster_never_loses_a_lock, seed=0)
