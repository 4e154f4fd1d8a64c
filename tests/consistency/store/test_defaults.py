"""A store that names no level is strong, and still sees the data that was written weakly."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial

import pytest

from quorate import NoQuorum, StaleReplica, UsageError, VersionConflict, semantic_merge
from quorate.consistency.store import adoption
from tests.async_tests import run_test
from tests.consistency.store.sides import isolate, key_owned, pass_time, rejoin, running
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow


def now():
    return asyncio.get_running_loop().time()


@asynccontextmanager
async def default_stores(size, **options):
    """Yield a cluster, each host's default handle of the store "s", and its eventual handle."""
    async with running(size, **options) as (cluster, weak):
        yield cluster, {name: host.store("s") for name, host in cluster.hosts.items()}, weak


async def assert_level_must_be_named(store, **options):
    log = store.events("log")
    for call in (
        lambda **named: store.put("k", 1, **options, **named),
        lambda **named: store.update("k", abs, default=1, **options, **named),
        lambda **named: store.delete("k", **options, **named),
        lambda **named: store.persistent(**options).put("k", 1, **named),
    ):
        with pytest.raises(UsageError, match="only to weak writes"):
            await call()
        assert (await call(consistency="eventual")).achieved == "eventual"
    with pytest.raises(UsageError, match="only to weak writes"):
        await log.append(1, **options)
    assert (await log.append(1, consistency="eventual", **options)).level == "eventual"
    assert (await store.pn_counter("n").increment(**options)).achieved == "crdt"


async def test_an_option_of_weak_writes_needs_a_named_level():
    async with default_stores(1) as (cluster, stores, _):
        host, store = cluster.hosts["a"], stores["a"]
        for number, options in enumerate(
            [
                {"replicas": 3},
                {"durable": False},
                {"resolver": "siblings"},
                {"merge": semantic_merge},
            ]
        ):
            await assert_level_must_be_named(host.store(f"s{number}", **options))
            named = host.store(f"s{number}", consistency="eventual", **options)
            assert (await named.put("k", 1)).achieved == "eventual"
            # The stored definition is no option of a later handle.
            assert (await host.store(f"s{number}").put("k", 2)).achieved == "strong"
        for options in [{"wait_for": 1}, {"replicas": 1}, {"durable": False}]:
            await assert_level_must_be_named(store, **options)
        with pytest.raises(UsageError, match="only to weak writes"):
            await store.put("k", 1, wait_for=1, on_partition="degraded")
        for number, options in enumerate(
            [
                {"resolver": "lww", "durable": True, "on_partition": "pause"},
                {"replicas": 3, "consistency": "strong"},
            ]
        ):
            handle = host.store(f"strong{number}", **options)
            assert (await handle.put("k", 1)).achieved == "strong"
            assert (await handle.events("log").append(1)).level == "strong"
        for options in [{"durable": True, "on_partition": "pause"}, {"session": host.session()}]:
            assert (await store.put("k", 1, **options)).achieved == "strong"
            assert (await store.update("k", abs, **options)).achieved == "strong"
            assert (await store.events("log").append(1, **options)).level == "strong"


async def test_an_eventual_listing_needs_an_owner_of_every_key():
    async with running(4, replicas=2) as (cluster, stores):
        keys = [f"k{number:02}" for number in range(30)]
        for key in keys:
            await stores["a"].put(key, 1, wait_for=2)
        await cluster.kill("d")
        assert await stores["a"].keys() == keys
        await cluster.kill("c")
        with pytest.raises(StaleReplica, match="c, d"):
            await stores["a"].keys(timeout=3)


async def test_a_degraded_listing_of_strong_keys_needs_no_owner():
    async with running(3, replicas=1, consistency="strong", on_partition="degraded") as (
        cluster,
        stores,
    ):
        await stores["c"].put("k", 1)
        await isolate(cluster, "c")
        assert await stores["c"].keys() == ["k"]


async def no_peers(*_):
    return []


@pytest.mark.parametrize(
    ("bug", "test"),
    [
        (
            ("quorate.consistency.guarantees.levels.weak_option", lambda _: ""),
            test_an_option_of_weak_writes_needs_a_named_level,
        ),
        (
            ("quorate.consistency.store.listing.Listing._of_peers", no_peers),
            test_an_eventual_listing_needs_an_owner_of_every_key,
        ),
    ],
    ids=["an option is ignored", "keys are omitted"],
)
def test_an_unnamed_weak_guarantee_is_detected(bug, test, monkeypatch):
    monkeypatch.setattr(*bug)
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        run_test(test)


async def test_a_minority_merges_crdts_and_is_told_how_to_write_anything_else():
    async with default_stores(3) as (cluster, stores, weak):
        await isolate(cluster, "c")
        store = stores["c"]
        await store.pn_counter("likes").increment(2)
        assert await store.get("likes") == 2
        log = store.events("log")
        for call in (
            store.put("k", 1),
            store.update("k", abs, default=1),
            store.cas("k", 1, version=0),
            store.delete("k"),
            store.get("k"),
            store.keys(),
            log.append(1),
            log.read(),
        ):
            with pytest.raises(NoQuorum, match='consistency="eventual"'):
                await call
        assert await weak["c"].keys() == ["likes"]


async def test_keys_and_listeners_see_both_levels_also_after_a_partition():
    async with default_stores(5) as (cluster, stores, weak):
        heard = []
        with pytest.raises(UsageError, match="plain function"):
            stores["e"].on_change(asyncio.sleep)
        stores["e"].on_change(lambda *change: 1 / 0)
        cancel = stores["e"].on_change(lambda *change: heard.append(change))
        keys = [f"k{number:02}" for number in range(20)]
        for number, key in enumerate(keys):
            await (stores if number % 2 else weak)["a"].put(key, 1)
            if number % 2:
                assert key in await stores["bcde"[number // 2 % 4]].keys()
        assert await stores["b"].delete(keys.pop())
        assert [await store.keys() for store in stores.values()] == [keys] * 5
        assert {("s", key) for key in keys[1::2]} <= set(heard)
        await isolate(cluster, "e")
        await stores["a"].put("missed", 1)
        await rejoin(cluster)
        assert heard[-1] == ("s", "missed")
        cancel()
        await stores["e"].put("later", 1)
        assert heard[-1] == ("s", "missed")


async def test_a_listener_hears_of_the_keys_that_a_snapshot_changed():
    async with default_stores(1) as (cluster, stores, _):
        store, heard = stores["a"], []
        changes = cluster.hosts["a"].runtime.stores.parts.plane.strong_changes
        for key in ("kept", "deleted"):
            await store.put(key, 1)
        store.on_change(lambda _, key: heard.append(key))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(changes, "on_applied", lambda is_snapshot: None)
            await store.put("new", 1)
            await store.delete("deleted")
        changes.on_applied(is_snapshot=True)
        assert heard == ["new", "deleted"]


@pytest.mark.parametrize("size", [1, 5])
async def test_a_log_of_weak_events_keeps_its_version_stamps_and_cursors(size):
    async with default_stores(size) as (_, stores, weak):
        old, log = weak["a"].events("log"), stores[max(stores)].events("log")
        for value in range(3):
            await old.append(value)
        await pass_time(1)
        version, events = await old.version(), await old.read()
        assert (await log.version(), await log.read()) == (version, events)
        assert await log.read(events[1].stamp, events[1].stamp) == events[1:2]
        with pytest.raises(VersionConflict):
            await log.append(3, expected_version=0)
        assert (await log.append(3, expected_version=version)).level == "strong"
        with pytest.raises(VersionConflict):
            await log.append(4, expected_version=version)
        assert [event.value for event in await log.read(after=version)] == [3]
        assert await log.rebuild(lambda total, event: total + event.value, 0) == 6
        new = stores["a"].events("new")
        await new.append("first", expected_version=await new.version())
        assert await new.version() == 1


async def calls_without_owners():
    async with default_stores(5, replicas=1) as (cluster, _, weak):
        key = key_owned(cluster, by="e")
        await weak["e"].put(key, "weak")
        await pass_time(1)
        for host_id in "abcde":
            await cluster.kill(host_id)
        for host_id in "abcd":  # no host that runs has ever had a key of the store
            await cluster.restart(host_id)
        for wait_s in (4, 70):  # by then, another host has taken the key over
            await pass_time(wait_s)
            for host in cluster.hosts.values():
                store = host.store("s")
                for call in (
                    partial(store.get, key),
                    partial(store.cas, key, 1, version=0),
                    partial(store.update, key, str),
                    store.keys,
                ):
                    began = now()
                    with pytest.raises(StaleReplica, match="did not answer"):
                        await call(timeout=1)
                    assert now() - began == pytest.approx(1, abs=0.1)
        with pytest.raises(StaleReplica, match=r"keep them \(e\)"):
            await cluster.hosts["a"].store("s").keys()
        read = asyncio.create_task(cluster.hosts["a"].store("s").get(key, timeout=30))
        await cluster.restart("e")
        assert await read == "weak"


def test_a_key_whose_owners_are_unreachable_is_never_reported_as_missing():
    run_scenario(calls_without_owners())


def test_going_ahead_without_an_owner_is_caught(monkeypatch):
    view = adoption.owner_view
    monkeypatch.setattr(adoption, "owner_view", lambda *args, is_required: view(*args))
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        run_scenario(calls_without_owners())


async def test_a_store_with_only_strong_writes_needs_no_owner():
    async with default_stores(5, replicas=1) as (cluster, stores, _):
        key, store = key_owned(cluster, by="e"), stores["a"]
        await cluster.kill("e")
        await pass_time(4)
        rpc = cluster.hosts["a"].runtime.stores.request_handler.forward
        before, log = rpc.statistics(), store.events("log")
        assert await store.get(key) is None
        await store.cas(key, 1, version=0)
        await store.update(key, lambda count: count + 1)
        assert await store.keys() == [key] and await store.delete(key)
        await store.put(key, 3)
        await log.append(1, event_id="first", expected_version=0)
        assert len(await log.read()) == await log.version() == 1
        assert rpc.statistics() == before


async def test_a_delete_is_true_only_if_it_removed_a_value():
    async with default_stores(5) as (cluster, stores, weak):
        for key in key_owned(cluster, by="a"), key_owned(cluster, not_by="a"):
            for store in stores["a"], weak["a"]:
                await store.put(key, 1)
                results = [await store.delete(key, request_id=f"{id(store)}{n}") for n in "112"]
                assert [*map(bool, results)] == [True, True, False]
            await weak["a"].put(key, 1, wait_for=3)
            results = await asyncio.gather(*(store.delete(key) for store in stores.values()))
            assert sum(map(bool, results)) == 1
            await pass_time(1)
        for key in (
            key_owned(cluster, by="a", prefix="c"),
            key_owned(cluster, not_by="a", prefix="c"),
        ):
            await stores["a"].pn_counter(key).increment(wait_for=3)
            assert [bool(await stores["a"].delete(key)) for _ in "12"] == [True, False]


async def test_a_request_id_returns_its_first_weak_result_and_refuses_another_write():
    async with default_stores(5) as (cluster, stores, weak):
        key = key_owned(cluster, by="b", not_by="a")
        first = await weak["b"].put(key, "paid", request_id="r", wait_for=3)
        await stores["b"].put(key, "shipped")
        await pass_time(1)
        for store in stores.values():
            again = await store.put(key, "paid", request_id="r")
            assert (again.achieved, again.version) == ("eventual", first.version)
        assert await stores["a"].get(key) == "shipped"
        for store in stores["a"], weak["a"]:
            name = f"r{id(store)}"
            counter, log = store.pn_counter(name), store.events(name)
            for write in partial(store.put, key), counter.increment, log.append:
                await write(1, request_id=name)
                await write(1, request_id=name)
                with pytest.raises(UsageError, match="already used"):
                    await write(2, request_id=name)


@pytest.mark.parametrize("level", [None, "eventual"])
async def test_updates_never_share_their_default(level):
    async with default_stores(1) as (_, stores, _):
        default = []
        for key in "ab":
            await stores["a"].update(
                key, lambda items: items.append(1) or items, default=default, consistency=level
            )
        assert (default, await stores["a"].get("b")) == ([], [1])


async def test_contended_appends_with_ids_all_succeed_once():
    async with default_stores(3) as (_, stores, _):
        logs = [store.events("log") for store in stores.values()]
        await asyncio.gather(
            *(logs[n % 3].append(n // 4, event_id=str(n // 4)) for n in range(900))
        )
        assert sorted(event.value for event in await logs[0].read()) == [*range(225)]
        assert await logs[0].version() == 225


async def test_contended_updates_all_succeed():
    async with default_stores(3) as (_, stores, _):
        calls = [
            store.update("n", lambda n: n + 1, default=0) for store in [*stores.values()] * 100
        ]
        versions = [receipt.version.seq for receipt in await asyncio.gather(*calls)]
        assert sorted(versions) == [*range(1, 301)] and await stores["a"].get("n") == 300
