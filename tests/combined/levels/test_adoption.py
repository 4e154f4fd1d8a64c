"""Strong operations of a store adopt newer weak writes, and cost no more where there are none."""

import asyncio

import pytest

from quorate import CompareFailed, Siblings, StorageFull, semantic_merge
from quorate.consistency.replica.announcements import Announcements
from quorate.consistency.replica.progress import ReplicationProgress
from quorate.consistency.strong_plane import StrongPlane
from tests.consistency.store.sides import feed, isolate, key_owned, pass_time, rejoin, running
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

EVENTUAL = {"consistency": "eventual"}
HIDDEN = "level='linearizable' sees only strong writes"


def now():
    return asyncio.get_running_loop().time()


def strong_writes(host):
    return host.runtime.stores.request_handler.plane.strong.statistics()["writes_total"]


def owner_reads(host):
    return host.runtime.stores.request_handler.forward.statistics()["store.read_total"]


def owners(cluster, key):
    return cluster.hosts["a"].runtime.stores.replica.owners("s", key)


@pytest.mark.parametrize("size", [1, 3, 5])
async def test_a_burst_of_reads_adopts_a_write_once_and_keeps_its_timestamp(size):
    async with running(size, consistency="strong") as (cluster, stores):
        key = key_owned(cluster, not_by="a" * (size > 3))
        receipt = await stores["a"].put(key, "weak", **EVENTUAL)
        entries = await asyncio.gather(*(stores["a"].get_entry(key) for _ in range(200)))
        assert {(entry.value, entry.level, entry.version) for entry in entries} == {
            ("weak", "latest", (0, 1, receipt.version.stamp))
        }
        assert strong_writes(cluster.hosts["a"]) == 1
        assert await stores[max(stores)].get(key, level="linearizable") == "weak"


async def adoption_races_with_a_later_write():
    async with running(3, consistency="strong") as (cluster, stores):
        await stores["a"].put("k", "first", wait_for=3, **EVENTUAL)
        await isolate(cluster, "c")
        await stores["c"].put("k", "second", **EVENTUAL)
        await pass_time(1)
        assert await stores["a"].get("k") == "first"
        await rejoin(cluster)
        assert [await store.get("k") for store in stores.values()] == ["second"] * 3


def test_adoption_does_not_destroy_a_later_write():
    run_scenario(adoption_races_with_a_later_write())


def test_adoption_with_a_new_timestamp_is_caught(monkeypatch):
    put = StrongPlane.put
    monkeypatch.setattr(StrongPlane, "put", lambda *args, stamp=0, **more: put(*args, **more))
    with pytest.raises(AssertionError):
        run_scenario(adoption_races_with_a_later_write())


@pytest.mark.parametrize("size", [3, 5])
async def test_concurrent_updates_all_build_on_a_weak_write(size):
    async with running(size, consistency="strong") as (_, stores):
        await stores["a"].put("k", 100, wait_for=3, **EVENTUAL)
        calls = [store.update("k", lambda count: count + 1) for store in stores.values()] + [
            store.get("k") for store in stores.values()
        ]
        await asyncio.gather(*calls)
        assert await stores["a"].get("k") == 100 + size


@pytest.mark.parametrize("is_owner", [True, False])
async def test_a_degraded_write_is_read_on_every_host_after_the_outage(is_owner):
    async with running(5, consistency="strong", on_partition="degraded") as (cluster, stores):
        key = key_owned(cluster, by="a") if is_owner else key_owned(cluster, not_by="a")
        await stores["a"].put(key, 4)
        await isolate(cluster, "a")
        assert (await stores["a"].put(key, 5)).achieved == "eventual"
        entry = await stores["a"].get_entry(key)
        assert (entry.value, entry.degraded) == (5, True)
        await rejoin(cluster)
        assert [await store.get(key) for store in reversed(stores.values())] == [5] * 5


@pytest.mark.parametrize("fault", ["full", "stalled"])
async def test_a_read_that_cannot_adopt_still_answers(fault, monkeypatch):
    async def refuse(*args, timeout_s, **options):
        await pass_time(timeout_s if fault == "stalled" else 0)
        raise StorageFull("no room")

    async with running(3, consistency="strong") as (_, stores):
        store = stores["a"]
        await store.put("k", "strong")
        await store.put("other", 0, **EVENTUAL)
        await store.put("k", "weak", **EVENTUAL)
        with monkeypatch.context() as patch:
            patch.setattr(StrongPlane, "put", refuse)
            started = now()
            entry = await store.get_entry("k", timeout=2)
            assert entry.value == "weak"
            assert now() - started < 1.5
        # The second weak write must not pass as version 2 of the key.
        await store.put("k", "newer", **EVENTUAL)
        with pytest.raises(CompareFailed):
            await store.cas("k", "lost update", version=entry.version.seq)


async def test_a_cas_with_a_linearizable_version_succeeds_at_the_second_attempt():
    async with running(3) as (_, stores):
        store = stores["a"]
        await store.cas("k", 1, version=0)
        await store.put("k", 2)
        stale = await store.get_entry("k", level="linearizable")
        with pytest.raises(CompareFailed):
            await store.cas("k", stale.value + 1, version=stale.version.seq)
        entry = await store.get_entry("k", level="linearizable")
        await store.cas("k", entry.value + 1, version=entry.version.seq)
        assert await store.get("k") == 3


async def test_a_read_does_not_hide_a_concurrent_value_from_a_merge():
    options = {"consistency": "strong", "merge": semantic_merge}
    async with running(3, **options) as (cluster, stores):
        await isolate(cluster, "c")
        await stores["c"].put("k", {"c": 1}, **EVENTUAL)
        await pass_time(0.1)
        await stores["a"].put("k", {"a": 1}, **EVENTUAL)
        assert await stores["a"].get("k") == {"a": 1}
        await rejoin(cluster)
        entry = await stores["b"].get_entry("k")
        assert entry.value == {"a": 1, "c": 1}
        await stores["b"].cas("k", {"b": 1}, version=entry.version.seq)
        assert await stores["c"].get("k") == {"b": 1}


async def test_siblings_are_never_discarded_by_a_strong_read_or_compare():
    async with running(3, consistency="strong", resolver="siblings") as (cluster, stores):
        await isolate(cluster, "c")
        for name in "ac":
            await stores[name].put("k", name, **EVENTUAL)
        await rejoin(cluster)
        store = stores["b"]
        for call in (store.get("k"), store.update("k", str), store.cas("k", 1, version=0)):
            with pytest.raises(Siblings):
                await call
        assert sorted(await store.siblings("k")) == ["a", "c"]
        await store.put("k", "both")
        assert await stores["a"].get("k") == "both"


async def test_get_reads_a_crdt_on_any_host():
    async with running(5, consistency="strong") as (_, stores):
        await stores["a"].pn_counter("k").increment(wait_for=3)
        for store in stores.values():
            assert await store.get("k") == await store.pn_counter("k").value() == 1


@pytest.mark.parametrize("size", [1, 5])
async def test_a_linearizable_read_warns_once_when_it_hides_a_value(size, caplog):
    async with running(size, consistency="strong") as (cluster, stores):
        store = stores["a"]
        key = key_owned(cluster, not_by="a" * (size > 3))

        async def read():
            value = await store.get(key, level="linearizable")
            await pass_time(0.1)
            return value

        await store.put(key, "old", **EVENTUAL)
        await store.put(key, "strong")
        assert await read() == "strong"
        await store.put(key, "strong", **EVENTUAL)
        assert await read() == "strong"
        assert HIDDEN not in caplog.text
        await store.put(key, "weak", **EVENTUAL)
        assert [await read(), await read()] == ["strong", "strong"]
        assert caplog.text.count(HIDDEN) == 1


def silence(cluster, reader, hosts):
    """Drop the packets between `reader` and `hosts`, without either side noticing for a while."""
    network = cluster.world.network
    for link in network.of(reader):
        if {link.source, link.target} & set(hosts):
            network.block(link, 60)


async def reads_of_a_strong_only_store():
    async with running(5, consistency="strong") as (cluster, stores):
        await cluster.hosts["b"].store("another", consistency="eventual").put("weak", 1)
        key = key_owned(cluster, not_by="a")
        await stores["a"].put(key, 1)
        await cluster.stop_host(owners(cluster, key)[0])
        await cluster.restart(owners(cluster, key)[0])
        await pass_time(3)
        before = owner_reads(cluster.hosts["a"])
        assert [await stores["a"].get(key), await stores["a"].get("missing")] == [1, None]
        assert owner_reads(cluster.hosts["a"]) == before


def test_reads_of_a_store_with_only_strong_writes_ask_no_owner():
    run_scenario(reads_of_a_strong_only_store())


def test_asking_an_owner_for_every_read_is_caught(monkeypatch):
    monkeypatch.setattr(Announcements, "is_used", lambda self, store: True)
    with pytest.raises(AssertionError):
        run_scenario(reads_of_a_strong_only_store())


@pytest.mark.parametrize("after_restart", [False, True])
async def test_a_host_learns_of_the_first_weak_write_of_a_store(after_restart):
    async with running(5, consistency="strong") as (cluster, stores):
        key = key_owned(cluster, by="b", not_by="a")
        await stores["a"].put(key, "strong")
        assert await stores["b"].get(key) == "strong"
        await stores["b"].put(key, "weak", wait_for=3, **EVENTUAL)
        if after_restart:
            for name in stores:
                await cluster.stop_host(name)
                await cluster.restart(name)
                await pass_time(2)
        assert (
            await cluster.hosts["a"].store("s", consistency="eventual").get(key, level="latest")
            == "weak"
        )


async def test_a_put_goes_ahead_without_silent_owners_after_half_a_second():
    async with running(5, consistency="strong", replicas=1) as (cluster, stores):
        leader = (await cluster.leader()).id
        reader, owner = [name for name in stores if name != leader][:2]
        key = key_owned(cluster, by=owner)
        await stores[owner].put(key, "weak", **EVENTUAL)
        silence(cluster, reader, [owner])
        started = now()
        await stores[reader].put(key, "strong")
        assert 0.4 < now() - started < 0.6
        cluster.world.network.heal()


def delay(cluster, seconds, applies):
    for (source, target), link in cluster.world.network.links.items():
        if applies(source, target):
            link.fault.slow_s = seconds


async def distant_host(cluster):
    """Return the leader, another host, and a key that neither of them owns."""
    leader = (await cluster.leader()).id
    caller = min(set(cluster.hosts) - {leader})
    return leader, caller, key_owned(cluster, not_by=caller + leader)


async def own_write_with_distant_owners(timeout):
    async with running(5, consistency="strong") as (cluster, stores):
        leader, caller, key = await distant_host(cluster)
        store = stores[caller]
        await store.put(key, [1])
        delay(cluster, 0.3, lambda *ends: caller in ends and leader not in ends)
        await store.put(key, [1, 2], **EVENTUAL)
        await store.update(key, lambda items: [*items, 3], timeout=timeout)
        assert await store.get(key) == [1, 2, 3]
        await store.delete(key, **EVENTUAL)
        assert await store.get(key, timeout=timeout) is None
        await store.put(key, [4], **EVENTUAL)
        await store.update(key, lambda items: [*items, 5], timeout=timeout)
        assert await store.get(key) == [4, 5]


@pytest.mark.parametrize("timeout", [1.5, None])
def test_a_host_with_distant_owners_keeps_its_own_write(timeout):
    run_scenario(own_write_with_distant_owners(timeout))


@pytest.mark.parametrize("level", ["strong", "eventual"])
async def test_an_owner_that_lacks_the_callers_write_is_not_believed(level):
    async with running(5, consistency="strong") as (cluster, stores):
        _, caller, key = await distant_host(cluster)
        store = stores[caller]
        (owner,) = (await store.put(key, [1], **EVENTUAL)).replicas
        await pass_time(0.1)
        delay(cluster, 0.6, lambda source, target: source == owner and target != caller)
        assert (await store.put(key, [1, 2], **EVENTUAL)).replicas == (owner,)
        delay(cluster, 0.4, lambda source, target: (source, target) == (owner, caller))
        await store.update(key, lambda items: [*items, 3], consistency=level)
        await pass_time(3)
        assert await store.get(key) == [1, 2, 3]


async def test_a_cas_on_a_lagging_follower_sees_a_weak_delete():
    async with running(3, consistency="strong") as (cluster, stores):
        leader = (await cluster.leader()).id
        writer, lagging = sorted(set(stores) - {leader})
        delay(cluster, 0.1, lambda *ends: ends == (leader, lagging))

        async def put_and_delete(key):
            receipt = await stores[writer].put(key, 1)
            await stores[writer].delete(key, **EVENTUAL)
            await pass_time(0.02)
            return receipt.version.seq

        await put_and_delete("claimed")
        await stores[lagging].cas("claimed", 2, version=0)
        stale = await put_and_delete("swapped")
        with pytest.raises(CompareFailed):
            await stores[lagging].cas("swapped", 2, version=stale)


async def test_a_repeated_cas_returns_its_first_result_although_the_key_has_siblings():
    async with running(3, resolver="siblings") as (cluster, stores):
        first = await stores["b"].cas("k", 1, version=0, request_id="once")
        await isolate(cluster, "c")
        for name in "ac":
            await stores[name].put("k", name)
        await rejoin(cluster)
        assert (
            await stores["b"].cas("k", 1, version=0, request_id="once")
        ).version == first.version


async def test_an_owner_that_is_down_causes_no_requests_to_the_others():
    async with running(5, consistency="strong") as (cluster, stores):
        key = key_owned(cluster, not_by="a")
        await stores["a"].put(key, 1)
        await cluster.kill(owners(cluster, key)[0])
        await cluster.kill("a")
        host = await cluster.restart("a")
        store = host.store("s", consistency="strong")
        await pass_time(3)
        assert await store.get(key) == 1
        assert owner_reads(host) == 0


async def test_the_sequence_number_of_a_weak_write_is_no_version_for_cas():
    async with running(1) as (_, stores):
        store = stores["a"]
        await store.put("tea", 100)
        stale = await store.get_entry("tea")
        await store.put("tea", 200)
        with pytest.raises(CompareFailed):
            await store.cas("tea", 101, version=stale.version.seq)
        assert await store.get("tea") == 200


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("call", ["update", "claim", "get"])
@pytest.mark.parametrize("size", [3, 5])
async def test_a_strong_call_in_a_session_sees_the_write_from_another_host(size, call):
    async with running(size, consistency="strong") as (cluster, stores):
        leader = (await cluster.leader()).id
        writer = min(set(stores) - {leader})
        key = key_owned(cluster, by=writer, not_by=leader * (size > 3))
        delay(cluster, 0.7, lambda source, target: source == writer)
        session = cluster.hosts[writer].session()
        await stores[writer].put(key, 100, consistency="session", session=session)
        store, session = stores[leader], cluster.hosts[leader].session(session.token)
        if call == "update":
            await store.update(key, lambda count: count - 1, default=0, session=session)
            assert await store.get(key) == 99
        elif call == "claim":
            with pytest.raises(CompareFailed):
                await store.cas(key, 1, version=0, session=session)
        else:
            assert await store.get(key, level="latest", session=session) == 100


async def test_a_session_whose_write_is_on_a_dead_host_still_updates_strongly():
    async with running(3, consistency="strong") as (cluster, stores):
        session = cluster.hosts["c"].session()
        await stores["c"].put("other", 0, consistency="session", session=session)
        await isolate(cluster, "c")
        await stores["c"].put("other", 1, consistency="session", session=session)
        session = cluster.hosts["a"].session(session.token)
        await stores["a"].update("k", lambda count: count + 1, default=0, session=session)
        assert await stores["a"].get("k") == 1


async def test_a_write_that_arrives_during_a_strong_update_is_on_the_conflict_feed():
    async with running(3, consistency="strong") as (cluster, stores):
        leader = (await cluster.leader()).id
        writer, updater = sorted(set(stores) - {leader})
        await stores[updater].put("k", 10)
        delay(cluster, 0.02, lambda *ends: leader in ends or ends == (writer, updater))
        await stores[writer].put("k", 100, **EVENTUAL)
        await stores[updater].update("k", lambda count: count - 1)
        assert [(entry.winner, entry.losers) for entry in await feed(stores[updater])] == [
            (9, [100])
        ]
        await stores[updater].put("k", 20, **EVENTUAL)
        await stores[updater].update("k", lambda count: count - 1)
        assert len(await feed(stores[updater])) == 1


def tombstone_holders(cluster):
    return {
        name for name, host in cluster.hosts.items() if host.runtime.stores.replica.read("s", "k")
    }


async def weak_delete_reaches_an_owner_before_the_strong_value(monkeypatch):
    async with running(3, consistency="strong") as (cluster, stores):
        leader = (await cluster.leader()).id
        lagging = min(set(stores) - {leader})
        with monkeypatch.context() as patch:
            strong = cluster.hosts[lagging].runtime.stores.request_handler.plane.strong
            index = strong.applied_index
            behind = property(
                lambda own: index if own is strong else own._group.machine.applied_index
            )
            patch.setattr(StrongPlane, "applied_index", behind)
            patch.setattr(strong, "has_any", lambda store: False)
            await stores[leader].put("k", "strong")
            await stores[leader].delete("k", **EVENTUAL)
            await pass_time(10)
        assert await stores[lagging].get("k") is None


def test_an_owner_that_lags_keeps_the_tombstone_of_a_strong_value(monkeypatch):
    run_scenario(weak_delete_reaches_an_owner_before_the_strong_value(monkeypatch))


def test_a_tombstone_that_is_collected_too_early_is_caught(monkeypatch):
    monkeypatch.setattr(ReplicationProgress, "_has_caught_up", lambda *args: True)
    with pytest.raises(AssertionError):
        run_scenario(weak_delete_reaches_an_owner_before_the_strong_value(monkeypatch))


async def test_repair_returns_a_collected_tombstone_that_hides_a_strong_value(monkeypatch):
    async with running(3, consistency="strong") as (cluster, stores):
        with monkeypatch.context() as patch:
            patch.setattr(
                cluster.hosts["b"].runtime.stores.replica.merger, "pinned", lambda *args: False
            )
            await stores["a"].put("k", "strong")
            await stores["a"].delete("k", **EVENTUAL)
            await pass_time(10)
            assert tombstone_holders(cluster) == {"a", "c"}
        await pass_time(90)
        assert await stores["b"].get("k") is None
