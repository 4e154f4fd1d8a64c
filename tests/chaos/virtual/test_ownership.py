"""Hosts that do not own a key never lose or resurrect its value, whatever the replica counts."""

import asyncio
from unittest.mock import Mock

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.replica.key_states import StoreStates
from quorate.consistency.replica.merge import StateMerger
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.store.keyspace import Keyspace
from quorate.hosts.agents.activation import failed_turns
from quorate.hosts.agents.state.reads import StateReads
from tests.chaos.virtual.owners import KEYS, collect_tombstones, increment, stall_replication
from tests.consistency.store.sides import isolate, key_owned, rejoin, running
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


def updates_survive(size, replicas):
    async def scenario():
        async with running(size, replicas=replicas) as (cluster, stores):
            first, last = stores["a"], stores[max(stores)]
            for key in KEYS:
                await last.put(key, 100)
                await last.pn_counter(f"n{key}").increment(100)
            await collect_tombstones(cluster)
            for key in KEYS:
                await first.update(key, increment, default=0)
            await asyncio.sleep(1)
            await isolate(cluster, "a")
            for key in KEYS:
                await first.pn_counter(f"n{key}").increment(1)
            await rejoin(cluster)
            await asyncio.sleep(6)
            values = {await last.get(key) for key in KEYS}
            return values | {await last.pn_counter(f"n{key}").value() for key in KEYS}

    return run_scenario(scenario()) == {101}


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize(("size", "replicas"), [(1, 3), (3, 1), (3, 2), (5, 3)])
def test_updates_on_any_host_start_from_the_stored_value(size, replicas):
    assert updates_survive(size, replicas)


def test_injected_readiness_across_replica_counts_loses_values(monkeypatch):
    monkeypatch.setattr(StateMerger, "is_complete", lambda merger, held, key: True)
    assert not updates_survive(3, 2)


async def test_an_update_with_fewer_replicas_is_not_taken_for_deleted():
    async with running(3, replicas=2) as (cluster, stores):
        for key in KEYS:
            await stores["a"].put(key, 1, replicas=1)
        await collect_tombstones(cluster)
        await asyncio.sleep(30)
        assert {await store.get(key) for key in KEYS for store in stores.values()} == {1}


async def test_a_stale_copy_does_not_bring_a_deleted_value_back():
    async with running(3, replicas=2) as (cluster, stores):
        key, a = key_owned(cluster, not_by="a"), stores["a"]
        cluster.hosts["a"].runtime.stores.rebalancer.release.work = lambda: None  # keeps its copy
        await a.update(key, increment, default=99)
        await a.delete(key)
        assert await a.keys() == await stores["b"].keys() == []
        await collect_tombstones(cluster)
        await a.update(key, increment, default=0)
        assert await a.get(key) == 1


def fetched_copy_stays():
    async def scenario():
        async with running(3, replicas=2) as (cluster, stores):
            key, a = key_owned(cluster, not_by="a"), stores["a"]
            await a.put(key, 100, wait_for=2)
            writes = cluster.hosts["a"].runtime.stores.request_handler.parts("s").writes
            caught_up = writes.caught_up

            async def slowly(*args):
                await asyncio.sleep(8)
                await caught_up(*args)

            writes.caught_up = slowly
            await a.update(key, increment, default=0, timeout=20)
            return await a.get(key)

    return run_scenario(scenario()) == 101


def test_a_fetched_value_is_kept_until_the_update_is_made(monkeypatch):
    assert fetched_copy_stays()
    monkeypatch.setattr(StoreReplica, "retain", lambda *args: None)
    assert not fetched_copy_stays()


def reads_own_update():
    async def scenario():
        async with running(3, replicas=2) as (cluster, stores):
            key, a = key_owned(cluster, not_by="a"), stores["a"]
            resume = stall_replication(cluster.hosts["a"], "push", "ae")
            await a.update(key, increment, default=0)
            seen = await a.get(key), await a.keys()
            resume()
            await a.put(key, 5)
            return seen == (1, [key]) and not [c async for c in stores["b"].conflicts(follow=False)]

    return run_scenario(scenario())


def test_a_non_owner_reads_and_overwrites_its_own_update_in_order(monkeypatch):
    assert reads_own_update()
    monkeypatch.setattr(Keyspace, "after_own_update", lambda core, key, past: past)
    assert not reads_own_update()


async def test_listings_agree_with_reads_on_every_host():
    async with running(5, replicas=2) as (_, stores):
        a = stores["a"]
        for key in KEYS:
            await a.put(key, 1, consistency="strong")
        assert await a.keys() == sorted(KEYS)
        await asyncio.sleep(1)
        for key in KEYS[3:]:
            await a.delete(key, wait_for=2)
        for store in stores.values():
            assert await store.keys() == KEYS[:3]
            assert await store.keys(after="k0", limit=1) == ["k1"]


async def test_a_listing_skips_unavailable_hosts_but_not_other_errors():
    async with running(3, replicas=2) as (cluster, stores):
        await stores["a"].put("k", 1, wait_for=2)
        listing = cluster.hosts["b"].runtime.stores.request_handler.parts("s").listing
        listing.for_peer = Mock(side_effect=quorate.NotCommitted("not now"))
        assert await stores["a"].keys() == ["k"]
        listing.for_peer = Mock(side_effect=quorate.UsageError("bad request"))
        with pytest.raises(quorate.UsageError, match="bad request"):
            await stores["a"].keys()


async def test_a_guessed_replica_count_gives_way_to_the_agreed_one():
    async with running(5) as (cluster, _):
        await isolate(cluster, "a")
        agreed = cluster.hosts["b"].store("late", replicas=5, consistency="eventual")
        await agreed.get("any")
        for key in KEYS:
            await cluster.hosts["a"].store("late", consistency="eventual").put(key, 1)
        await rejoin(cluster)
        await collect_tombstones(cluster)
        await asyncio.sleep(20)
        for host in cluster.hosts.values():
            assert {await host.store("late", consistency="eventual").get(key) for key in KEYS} == {
                1
            }, host.id


class Tally(quorate.Agent):
    async def count(self, tag: str) -> tuple[int, list[str]]:
        counter, tags = self.state.pn_counter("n"), self.state.or_set("tags")
        await counter.increment(1)
        for old in await tags.value():
            await tags.remove(old)
        await tags.add(tag)
        return await counter.value(), sorted(await tags.value())


def agents_count_on_every_host():
    async def scenario():
        async with VirtualCluster.local(5) as cluster:
            for host in cluster.hosts.values():
                host.agents.register(Tally)
            agents = cluster.hosts["a"].agents
            tallies = [await agents.start(Tally, f"t{n}", hints={"host": "a"}) for n in range(8)]
            seen = set()
            for turn in range(1, 4):
                for tally in tallies:
                    total, tags = await tally.count(str(turn))
                    seen.add((total, tags) == (turn, [str(turn)]))
                await asyncio.sleep(16)
            return seen == {True}

    return run_scenario(scenario())


def test_an_agent_on_a_non_owner_keeps_its_state_between_turns():
    assert agents_count_on_every_host()


def test_injected_unpinned_state_is_lost_between_turns(monkeypatch):
    monkeypatch.setattr(StoreStates, "pin", lambda held, key: None)
    assert not agents_count_on_every_host()


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize(("size", "replicas"), [(1, 3), (3, 1), (5, 3)])
async def test_a_cached_value_follows_its_dependency_on_every_host(size, replicas):
    async with running(size, replicas=replicas) as (cluster, stores):
        store, computed = stores["a"], []
        caches = [host.cache("pages", ttl=3600) for host in cluster.hosts.values()]

        async def page(key):
            async def render():
                computed.append(key)
                return await store.get(key)

            return await caches[0].get_or_compute(key, render, depends_on=[(store, key)])

        for key in KEYS:
            await store.put(key, 1, wait_for=min(size, replicas))
            assert await page(key) == 1
        await collect_tombstones(cluster)
        assert {await cache.get(key) for cache in caches for key in KEYS} == {1}
        assert {await page(key) for key in KEYS} == {1} and computed == KEYS
        for key in KEYS:
            await store.update(key, increment)
            assert await page(key) == 2
            await store.delete(key)
        await collect_tombstones(cluster)
        assert {await cache.get(key, "no") for cache in caches for key in KEYS} == {"no"}


class Inbox(quorate.Agent):
    async def post(self, item: str) -> None:
        self.agents.get(self.name).options(delivery="exactly_once", retry=2).tell.add(item)

    async def add(self, item: str) -> None:
        await self.state.put("items", [*await self.items(), item], consistency="strong")

    async def items(self) -> list[str]:
        return await self.state.get("items", default=[], level="linearizable")


def message_outlasts_unreachable_state(monkeypatch):
    async def scenario():
        async with VirtualCluster.local(1, **FAST) as cluster:
            inbox = await cluster.hosts["a"].agents.start(Inbox, "inbox")
            with monkeypatch.context() as patch:
                unreachable = Mock(side_effect=quorate.NotCommitted("no owner could be asked"))
                patch.setattr(StateReads, "_strong", unreachable)
                await inbox.post("x")
                await asyncio.sleep(20)
            await asyncio.sleep(10)
            return await inbox.items() == ["x"]

    return run_scenario(scenario())


def test_unreachable_agent_state_does_not_use_up_attempts(monkeypatch):
    assert message_outlasts_unreachable_state(monkeypatch)
    monkeypatch.setattr(failed_turns, "out_of_reach", {})
    assert not message_outlasts_unreachable_state(monkeypatch)
