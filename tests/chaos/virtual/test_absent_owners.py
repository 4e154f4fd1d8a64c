"""Keys survive while their owners are away, refilled, replaced or removed."""

import asyncio
import random

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.replica.tombstone_collector import Collector
from quorate.consistency.ring.missing_shards import AbsentMembers
from quorate.consistency.ring.rebalancer import Rebalancer
from quorate.consistency.ring.repair_schedule import RepairSchedule
from tests.chaos.virtual.owners import KEYS, block, collect_tombstones, increment, stall_replication
from tests.consistency.store.sides import key_owned, rejoin, running
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


def cut_of_the_ring(collector):
    """Ignore absent members as earlier releases do, whose hosts share the cluster in an upgrade."""
    ring, host = collector.key_owners.ring, collector.host_id
    if ring is None or ring.before is not None or host not in ring.hosts:
        return {}
    return collector.progress.stable(host, ring.hosts, ring.epoch)


def keys_back_after_a_partition(apart_s):
    """An isolated host writes keys, and the majority deletes them later."""

    async def scenario():
        async with VirtualCluster.local(4, store_dead_after_s=3) as cluster:
            store, keys = (
                cluster.hosts["a"].store("s", consistency="eventual"),
                [f"session/{n}" for n in range(6)],
            )
            for key in keys:
                await store.put(key, "logged in", wait_for=3)
            await asyncio.sleep(2)
            block(cluster, "d")
            await asyncio.sleep(8)
            for key in keys:
                await cluster.hosts["d"].store("s", consistency="eventual").put(key, "seen again")
            await asyncio.sleep(5)
            for key in keys:
                await store.delete(key, wait_for=2)
            await asyncio.sleep(apart_s)
            await rejoin(cluster)
            await asyncio.sleep(20)
            return [key for key in keys if await store.get(key) is not None]

    return run_scenario(scenario())


@pytest.mark.heavy_if(lambda apart_s: apart_s == 1)
@pytest.mark.parametrize("apart_s", [1, 60])
def test_a_later_delete_wins_however_long_the_partition_lasts(apart_s):
    assert keys_back_after_a_partition(apart_s) == []


def test_injected_collection_without_absent_members_brings_keys_back(monkeypatch):
    monkeypatch.setattr(Collector, "cut", cut_of_the_ring)
    assert keys_back_after_a_partition(60)


def orphans_return(meanwhile):
    """Both owners of some keys are away long enough for other hosts to take the keys over."""

    async def scenario():
        async with VirtualCluster.local(5, store_dead_after_s=3) as cluster:
            stores = {
                n: host.store("s", replicas=2, consistency="eventual")
                for n, host in cluster.hosts.items()
            }
            await asyncio.gather(*(store.get("any") for store in stores.values()))
            await asyncio.sleep(4)
            keys = [key_owned(cluster, by="de", prefix=f"k{n}-") for n in range(12)]
            for key in keys:
                await stores["a"].update(key, increment, default=6)
            await asyncio.sleep(14)  # a hands its copies over
            block(cluster, "d", "e")
            await asyncio.sleep(10)
            assert cluster.hosts["a"].runtime.stores.replica.ring[1:] == (("a", "b", "c"), None)
            await meanwhile(cluster, keys[0])
            await collect_tombstones(cluster)
            await rejoin(cluster)
            await asyncio.sleep(20)
            return {
                await cluster.hosts["a"].store("s", consistency="eventual").get(key) for key in keys
            }

    return run_scenario(scenario()) == {7}


async def restart(cluster, key):
    for name in "abc":
        await cluster.kill(name)
        await cluster.restart(name)
        await asyncio.sleep(2)


async def move_on(cluster, key):
    await cluster.hosts["c"].runtime.stores.drain(30)


async def wait(cluster, key):
    await asyncio.sleep(1)


async def update(cluster, key):
    for name in "abc":
        with pytest.raises(quorate.Unavailable, match=r"unreachable \(d, e\)"):
            await (
                cluster.hosts[name]
                .store("s", consistency="eventual")
                .update(key, increment, default=0)
            )


@pytest.mark.parametrize("meanwhile", [update, restart, move_on])
def test_data_of_owners_that_were_all_away_returns_with_them(meanwhile, monkeypatch):
    monkeypatch.setattr(Collector, "cut", cut_of_the_ring)
    assert orphans_return(meanwhile)


@pytest.mark.parametrize(
    ("meanwhile", "owner", "name", "bug"),
    [
        (wait, AbsentMembers, "is_orphaned", lambda absent, shard: False),
        (restart, StoreReplica, "load_absent", lambda replica: None),
        (move_on, Rebalancer, "rescan_fields", lambda rebalancer: {}),
    ],
)
def test_injected_forgetting_of_orphans_loses_them(meanwhile, owner, name, bug, monkeypatch):
    monkeypatch.setattr(Collector, "cut", cut_of_the_ring)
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
            return {
                await cluster.hosts["d"].store("s", consistency="eventual").get(key) for key in keys
            }

    return run_scenario(scenario()) == {7}


@pytest.mark.parametrize("is_detected", [True, False])
def test_a_refilled_host_does_not_take_the_last_copy_for_deleted(monkeypatch, is_detected):
    if not is_detected:
        monkeypatch.setattr(StoreReplica, "refill", "")
    assert last_copy_survives_a_refill()


def test_injected_trust_in_an_uncompared_refill_loses_the_last_copy(monkeypatch):
    monkeypatch.setattr(RepairSchedule, "_record_uncompared", lambda *args: None)
    monkeypatch.setattr(StoreReplica, "refill", "")  # as after a rollback that nobody detects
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
            assert cluster.hosts["a"].runtime.stores.replica.ring.before is None, (
                "the move is finished"
            )
            return await stores["a"].keys() == keys

    assert run_scenario(scenario())
    if replicas == 1:
        monkeypatch.setattr(Rebalancer, "depends_on", lambda rebalancer, host: False)
        assert not run_scenario(scenario())


async def test_hosts_can_be_replaced_one_by_one_while_health_says_when():
    async with running(3, replicas=2) as (cluster, stores):
        for key in KEYS:
            await stores["a"].put(key, 1, wait_for=2)
        for old, new, via in ("cda", "bea", "afd"):
            host = cluster.hosts[via]
            await cluster.stop_host(old)
            await host.members.remove(old, timeout=20)
            await host._wait_until(lambda h=host, o=old: not h.members.get(o) or None, 5, "")
            assert [problem.kind for problem in (await host.health()).problems] == ["keys_moving"]
            joiner = await cluster.restart(new, peers={}, join=True)
            await host.members.add(new, joiner.address, timeout=20)
            await asyncio.sleep(6)
            assert (await host.health()).ok
        assert await cluster.hosts["f"].store("s", consistency="eventual").keys() == sorted(KEYS)


def session_hears_of_lost_keys(replicas, lost, dead_after_s):
    async def scenario():
        async with VirtualCluster.local(5, store_dead_after_s=dead_after_s, **FAST) as cluster:
            a, b = cluster.hosts["a"], cluster.hosts["b"]
            store, session = a.store("s", replicas=replicas, consistency="eventual"), a.session()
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
                await a.members.remove(name, force=True)
            try:  # this call is in progress while the loss is recorded
                await b.store("s", consistency="eventual").get(
                    key, session=b.session(session.token), timeout=20
                )
            except quorate.SessionLost as error:
                session = a.session(error.session_token)
            else:
                return False
            await asyncio.sleep(5)
            assert await store.get(key, session=session) is None
            receipt = await store.put(key, 2)
            for later in (b.session(), b.session(receipt.token)):
                assert [
                    await b.store("s", consistency="eventual").get(other, session=later)
                    for _ in "12"
                ] == [1, 1]
            return True

    return run_scenario(scenario())


@pytest.mark.parametrize("settings", [(1, "e", 60), (2, "de", 3)])
def test_a_session_fails_once_when_all_owners_of_its_key_are_removed(settings):
    assert session_hears_of_lost_keys(*settings)


def test_injected_silence_about_lost_keys_is_noticed(monkeypatch):
    monkeypatch.setattr(AbsentMembers, "_losses_are_accepted", lambda absent: True)
    assert not session_hears_of_lost_keys(1, "e", 60)
