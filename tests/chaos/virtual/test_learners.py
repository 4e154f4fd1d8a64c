"""Learners are healthy, and the state that only they have is never taken for empty."""

import asyncio
import random
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.ring.placement import partition_of, point, ranking
from quorate.consistency.store.keyspace import Keyspace
from quorate.hosts.agents.state.keys import STORE, scope_of
from quorate.hosts.node.stores.stores import Stores
from tests.async_tests import run_test
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

LEARNERS = "def"
DEAD_AFTER_S = 4


class Cart(quorate.Agent):
    consistency = "eventual"

    async def add(self, item):
        await self.state.put("items", [*await self.items(), item])

    async def items(self):
        return await self.state.get("items", default=[])

    async def names(self):
        return await self.state.keys()


async def join(cluster, host_id):
    host = await cluster.restart(host_id, peers={}, join=True)
    host.agents.register(Cart)
    if cluster.hosts["a"].members.get(host_id) is None:
        await cluster.hosts["a"].members.add(host_id, host.address, role="learner", timeout=30)
    await host.ready(30)
    return host


async def cart_of_the_learners(host, prefix, placed_on):
    """Start carts until one has the three learners as the owners of its state.

    One on host a also has that host as their first substitute. On a host that is no owner, a read
    waits for the owners until its deadline.
    """
    for number in range(500):
        name = f"{prefix}:{number}"
        cart = await host.agents.start(Cart, name, hints={"host": placed_on})
        scope = scope_of(name, host.runtime.group.machine.agent(name).life, kept=False)
        owners = ranking("abc" + LEARNERS, partition_of(point(STORE, scope.encode())))
        if set(owners[:3]) == set(LEARNERS) and (placed_on != "a" or owners[3] == "a"):
            return cart
    raise AssertionError("no cart belongs to the learners")


@asynccontextmanager
async def stopped_learners(wait_s=DEAD_AFTER_S + 8):
    """Yield a cluster and two carts whose learners have stopped. Only one cart has had to move."""
    async with VirtualCluster.local(3, store_dead_after_s=DEAD_AFTER_S) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Cart)
        for host_id in LEARNERS:
            await join(cluster, host_id)
        a = cluster.hosts["a"]
        await a.agents.get(Cart, "first").add("tea")
        await asyncio.sleep(4)
        carts = [await cart_of_the_learners(a, host_id, host_id) for host_id in "ad"]
        for cart in carts:
            await cart.add("tea")
        await asyncio.sleep(8)
        await asyncio.gather(*map(cluster.stop_host, LEARNERS))
        await asyncio.sleep(wait_s)
        yield cluster, carts


async def assert_unreachable(carts, hosts):
    for cart in carts:
        for call in (cart.items, cart.names, lambda cart=cart: cart.add("milk")):
            with pytest.raises(quorate.QuorateError, match=rf"unreachable \({hosts}\)"):
                await call()


@pytest.mark.heavy_if(lambda voters: voters == 5)
@pytest.mark.parametrize("voters", [1, 3, 5])
async def test_a_learner_that_has_caught_up_is_healthy(voters):
    async with VirtualCluster.local(voters, **FAST) as cluster:
        for _ in range(2):
            learner = await join(cluster, "g")
            await asyncio.sleep(3)
            assert learner.status()["waits_for"] is None
            assert (await cluster.hosts["a"].health()).problems == []
            await cluster.stop_host("g")


async def test_calls_fail_with_the_reason_until_one_copy_returns():
    async with stopped_learners() as (cluster, carts):
        await assert_unreachable(carts, "d, e, f")
        await join(cluster, "e")
        await asyncio.sleep(20)
        for cart in carts:
            await cart.add("milk")
            assert await cart.items() == ["tea", "milk"]
        for host_id in "df":  # they no longer have the last copy
            await cluster.hosts["b"].members.remove(host_id)
        await cluster.hosts["b"].members.remove("e", timeout=30)
        await asyncio.sleep(5)
        assert [await cart.items() for cart in carts] == [["tea", "milk"]] * 2


def test_injected_reads_of_orphaned_state_answer_that_it_is_empty(monkeypatch):
    monkeypatch.setattr(Keyspace, "refuse_orphaned", lambda self, key: None)
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        run_test(test_calls_fail_with_the_reason_until_one_copy_returns)


async def test_a_learner_that_returns_without_its_data_is_no_copy():
    async with stopped_learners() as (cluster, carts):
        cluster.world.machines["e"].disk.wipe(random.Random(0))
        await join(cluster, "e")
        await asyncio.sleep(20)
        await assert_unreachable(carts, "d, f")


async def test_agents_that_start_during_the_outage_work_and_can_move():
    async with stopped_learners() as (cluster, _):
        a = cluster.hosts["a"]
        await join(cluster, "g")
        await asyncio.sleep(DEAD_AFTER_S + 2)
        cart = await cart_of_the_learners(a, "new", "g")
        await cart.add("tea")
        await cluster.hosts["g"].leave()
        await cluster.stop_host("g")
        await asyncio.sleep(DEAD_AFTER_S + 2)
        await cart.add("milk")
        assert await cart.items() == ["tea", "milk"]


@pytest.mark.parametrize("wait_s", [0, DEAD_AFTER_S + 8])
async def test_the_last_copy_is_removed_only_by_force(wait_s):
    async with stopped_learners(wait_s) as (cluster, carts):
        members = cluster.hosts["b"].members
        results = await asyncio.gather(*map(members.remove, LEARNERS), return_exceptions=True)
        refusals = [result for result in results if result is not None]
        assert [type(error) for error in refusals] == [quorate.MembershipRefused]
        assert "last copy" in str(refusals[0])
        (last,) = cluster.hosts["b"].configuration.learners
        await asyncio.sleep(DEAD_AFTER_S + 8)
        with pytest.raises(quorate.MembershipRefused, match="last copy"):
            await members.remove(last)
        await assert_unreachable(carts, last)

        await members.remove(last, force=True)
        await asyncio.sleep(20)
        assert await carts[1].items() == []


def test_an_injected_removal_without_the_check_discards_the_last_copy(monkeypatch):
    monkeypatch.setattr(Stores, "has_last_copy", lambda self, member: False)
    with pytest.raises(AssertionError, match="MembershipRefused"):
        run_test(test_the_last_copy_is_removed_only_by_force, wait_s=0)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("wait_s", [0, DEAD_AFTER_S + 8])
@pytest.mark.parametrize(("count", "dead"), [(3, "c"), (5, "de")])
async def test_dead_hosts_with_other_copies_are_removed_without_force(count, dead, wait_s):
    async with VirtualCluster.local(count, store_dead_after_s=DEAD_AFTER_S, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Cart)
        a = cluster.hosts["a"]
        carts = [a.agents.get(Cart, f"cart:{number}") for number in range(20)]
        await asyncio.gather(*(cart.add("tea") for cart in carts))
        await asyncio.sleep(2)
        await asyncio.gather(*map(cluster.kill, dead))
        await asyncio.sleep(wait_s)
        for host_id in dead:
            await a.members.remove(host_id, retry=3)
        await asyncio.sleep(5)
        assert [await cart.items() for cart in carts] == [["tea"]] * len(carts)
