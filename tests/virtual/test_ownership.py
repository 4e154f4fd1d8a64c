"""Hosts that do not own a key never lose or resurrect its value, whatever the replica counts."""

import asyncio
import random

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.replica.key_states import StoreStates
from quorate.consistency.replica.merge import StateMerger
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.ring.absent import Absent
from quorate.consistency.ring.mover import Mover
from quorate.consistency.ring.upkeep import Upkeep
from quorate.consistency.store.keyspace import Keyspace
from tests.store.sides import isolate, key_owned, rejoin, running
from tests.stories import FAST, run_story

KEYS = [f"k{number}" for number in range(16)]


def increment(number):
    return number + 1


async def collect_tombstones(cluster):
    """Make every host collect a tombstone, so that its cut covers all updates so far."""
    for host in cluster.hosts.values():
        store = host.store("everywhere", replicas=64)
        await store.put(host.id, 1)
        await store.delete(host.id)
    await asyncio.sleep(7)


def block(cluster, *names):
    network = cluster.world.network
    for name in names:
        for link in network.of(name):
            network.block(link, 0)


def stall_replication(host, *kinds):
    """Drop these kinds of replication messages while the host's requests still get through."""
    send = host.runtime.mesh.send

    def filtered(peer, message, *lane):
        stalled = message.get("type") == "st" and message.get("k") in kinds
        return stalled or send(peer, message, *lane)

    host.runtime.mesh.send = filtered
    return lambda: delattr(host.runtime.mesh, "send")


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

    return run_story(scenario()) == {101}


@pytest.mark.parametrize(("size", "replicas"), [(1, 3), (3, 1), (3, 2), (5, 3)])
def test_updates_on_any_host_start_from_the_stored_value(size, replicas):
    assert updates_survive(size, replicas)


def test_injected_readiness_across_replica_counts_loses_values(monkeypatch):
    monkeypatch.setattr(StateMerger, "is_complete", lambda merger, held, key: True)
    assert not updates_survive(3, 2)


def test_an_update_with_fewer_replicas_is_not_taken_for_deleted():
    async def scenario():
        async with running(3, replicas=2) as (cluster, stores):
            for key in KEYS:
                await stores["a"].put(key, 1, replicas=1)
            await collect_tombstones(cluster)
            await asyncio.sleep(30)
            assert {await store.get(key) for key in KEYS for store in stores.values()} == {1}

    run_story(scenario())


def test_a_stale_copy_does_not_bring_a_deleted_value_back():
    async def scenario():
        async with running(3, replicas=2) as (cluster, stores):
            key, a = key_owned(cluster, not_by="a"), stores["a"]
            cluster.hosts["a"].stores.mover.dropping.work = lambda: None  # keeps its copy
            await a.update(key, increment, default=99)
            await a.delete(key)
            assert await a.keys() == await stores["b"].keys() == []
            await collect_tombstones(cluster)
            await a.update(key, increment, default=0)
            assert await a.get(key) == 1

    run_story(scenario())


def fetched_copy_stays():
    async def scenario():
        async with running(3, replicas=2) as (cluster, stores):
            key, a = key_owned(cluster, not_by="a"), stores["a"]
            await a.put(key, 100, wait_for=2)
            writes = cluster.hosts["a"].stores.desk.parts("s").writes
            caught_up = writes.caught_up

            async def slowly(*args):
                await asyncio.sleep(8)
                await caught_up(*args)

            writes.caught_up = slowly
            await a.update(key, increment, default=0, timeout=20)
            return await a.get(key)

    return run_story(scenario()) == 101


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

    return run_story(scenario())


def test_a_non_owner_reads_and_overwrites_its_own_update_in_order(monkeypatch):
    assert reads_own_update()
    monkeypatch.setattr(Keyspace, "after_own_update", lambda core, key, past: past)
    assert not reads_own_update()


def test_listings_agree_with_reads_on_every_host():
    async def scenario():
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

    run_story(scenario())


def test_a_guessed_replica_count_gives_way_to_the_agreed_one():
    async def scenario():
        async with running(5) as (cluster, _):
            await isolate(cluster, "a")
            agreed = cluster.hosts["b"].store("late", replicas=5)
            await agreed.get("any")
            for key in KEYS:
                await cluster.hosts["a"].store("late").put(key, 1)
            await rejoin(cluster)
            await collect_tombstones(cluster)
            await asyncio.sleep(20)
            for host in cluster.hosts.values():
                assert {await host.store("late").get(key) for key in KEYS} == {1}, host.id

    run_story(scenario())


def orphans_return(meanwhile):
    """Both owners of some keys are away for so long that the others take the keys over."""

    async def scenario():
        async with VirtualCluster.local(5, store_dead_after_s=3, **FAST) as cluster:
            stores = {n: host.store("s", replicas=2) for n, host in cluster.hosts.items()}
            await asyncio.gather(*(store.get("any") for store in stores.values()))
            await asyncio.sleep(4)
            keys = [key_owned(cluster, by="de", prefix=f"k{n}-") for n in range(12)]
            for key in keys:
                await stores["a"].update(key, increment, default=6)
            await asyncio.sleep(14)  # a hands its copies over
            block(cluster, "d", "e")
            await asyncio.sleep(10)
            assert cluster.hosts["a"].stores.replica.ring[1:] == (("a", "b", "c"), None)
            await meanwhile(cluster, keys[0])
            await collect_tombstones(cluster)
            await rejoin(cluster)
            await asyncio.sleep(20)
            return {await cluster.hosts["a"].store("s").get(key) for key in keys}

    return run_story(scenario()) == {7}


async def restart(cluster, key):
    for name in "abc":
        await cluster.kill(name)
        await cluster.restart(name)
        await asyncio.sleep(2)


async def move_on(cluster, key):
    await cluster.hosts["c"].stores.drain(30)


async def wait(cluster, key):
    await asyncio.sleep(1)


async def update(cluster, key):
    for name in "abc":
        with pytest.raises(quorate.Unavailable, match=r"unreachable \(d, e\)"):
            await cluster.hosts[name].store("s").update(key, increment, default=0)


@pytest.mark.parametrize("meanwhile", [update, restart, move_on])
def test_data_of_owners_that_were_all_away_returns_with_them(meanwhile):
    assert orphans_return(meanwhile)


@pytest.mark.parametrize(
    ("meanwhile", "owner", "name", "bug"),
    [
        (wait, Absent, "is_orphaned", lambda absent, shard: False),
        (restart, StoreReplica, "load_absent", lambda replica: None),
        (move_on, Mover, "rescan_fields", lambda mover: {}),
    ],
)
def test_injected_forgetting_of_orphans_loses_them(meanwhile, owner, name, bug, monkeypatch):
    monkeypatch.setattr(owner, name, bug)
    assert not orphans_return(meanwhile)


def last_copy_survives_a_refill():
    """One owner gets an empty disk while the other owner is down."""

    async def scenario():
        async with running(5, replicas=2) as (cluster, stores):
            keys = [key_owned(cluster, by="de", prefix=f"k{n}-") for n in range(12)]
            for key in keys:
                await stores["a"].update(key, increment, default=6)
            await asyncio.sleep(20)  # a hands its copies over and trims its log
            await cluster.kill("d")
            cluster.world.machines["d"].disk.wipe(random.Random(0))
            block(cluster, "e")
            await cluster.restart("d")
            await asyncio.sleep(8)
            resume = stall_replication(cluster.hosts["e"], "ae")
            await rejoin(cluster)
            await collect_tombstones(cluster)
            resume()
            await asyncio.sleep(20)
            return {await cluster.hosts["d"].store("s").get(key) for key in keys}

    return run_story(scenario()) == {7}


def test_a_refilled_host_does_not_take_the_last_copy_for_deleted(monkeypatch):
    assert last_copy_survives_a_refill()
    monkeypatch.setattr(Upkeep, "_record_uncompared", lambda *args: None)
    assert not last_copy_survives_a_refill()


@pytest.mark.parametrize(("replicas", "removed"), [(1, "d"), (2, "de"), (3, "cde")])
def test_removing_running_hosts_loses_no_key(replicas, removed, monkeypatch):
    async def scenario():
        async with running(5, replicas=replicas) as (cluster, stores):
            keys = [key_owned(cluster, by=removed, prefix=f"k{n}-") for n in range(6)]
            for key in keys:
                await stores["a"].put(key, 1, wait_for=replicas)
            for name in removed:
                await cluster.hosts["a"].members.remove(name, timeout=30)
                await cluster.kill(name)
            await asyncio.sleep(8)
            assert cluster.hosts["a"].stores.replica.ring.before is None, "the move is finished"
            return await stores["a"].keys() == keys

    assert run_story(scenario())
    if replicas == 1:
        monkeypatch.setattr(Mover, "depends_on", lambda mover, host: False)
        assert not run_story(scenario())


def test_hosts_can_be_replaced_one_by_one_while_health_says_when():
    async def scenario():
        async with running(3, replicas=2) as (cluster, stores):
            for key in KEYS:
                await stores["a"].put(key, 1, wait_for=2)
            for old, new, via in ("cda", "bea", "afd"):
                host = cluster.hosts[via]
                await cluster.stop_host(old)
                await host.members.remove(old, timeout=20)
                await host.wait_until(lambda h=host, o=old: not h.members.get(o) or None, 5, "")
                assert [problem.kind for problem in (await host.health()).problems] == [
                    "keys_moving"
                ]
                joiner = await cluster.restart(new, peers={}, join=True)
                await host.members.add(new, joiner.address, timeout=20)
                await asyncio.sleep(6)
                assert (await host.health()).ok
            assert await cluster.hosts["f"].store("s").keys() == sorted(KEYS)

    run_story(scenario())


def session_hears_of_lost_keys(replicas, lost, dead_after_s):
    async def scenario():
        async with VirtualCluster.local(5, store_dead_after_s=dead_after_s, **FAST) as cluster:
            a, b = cluster.hosts["a"], cluster.hosts["b"]
            store, session = a.store("s", replicas=replicas), a.session()
            await store.get("any")
            await asyncio.sleep(4)
            key, other = key_owned(cluster, by=lost), key_owned(cluster, by="a")
            await store.put(other, 1, wait_for=replicas)
            await store.update(key, increment, default=0, session=session)
            await asyncio.sleep(13)
            for name in lost:
                await cluster.kill(name)
            await asyncio.sleep(6)
            for name in lost:
                await a.members.remove(name)
            try:  # this call is in progress while the loss is recorded
                await b.store("s").get(key, session=b.session(session.token), timeout=20)
            except quorate.SessionLost as error:
                session = a.session(error.session_token)
            else:
                return False
            await asyncio.sleep(5)
            assert await store.get(key, session=session) is None
            receipt = await store.put(key, 2)
            for later in (b.session(), b.session(receipt.token)):
                assert [await b.store("s").get(other, session=later) for _ in "12"] == [1, 1]
            return True

    return run_story(scenario())


@pytest.mark.parametrize("settings", [(1, "e", 60), (2, "de", 3)])
def test_a_session_fails_once_when_all_owners_of_its_key_are_removed(settings):
    assert session_hears_of_lost_keys(*settings)


def test_injected_silence_about_lost_keys_is_noticed(monkeypatch):
    monkeypatch.setattr(Absent, "_losses_are_accepted", lambda absent: True)
    assert not session_hears_of_lost_keys(1, "e", 60)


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
        async with VirtualCluster.local(5, **FAST) as cluster:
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

    return run_story(scenario())


def test_an_agent_on_a_non_owner_keeps_its_state_between_turns(monkeypatch):
    assert agents_count_on_every_host()
    monkeypatch.setattr(StoreStates, "pin", lambda held, key: None)
    assert not agents_count_on_every_host()


@pytest.mark.parametrize(("size", "replicas"), [(1, 3), (3, 1), (5, 3)])
def test_a_cached_value_follows_its_dependency_on_every_host(size, replicas):
    async def scenario():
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

    run_story(scenario())
