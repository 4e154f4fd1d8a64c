"""Mixing levels on one key is never silent, and leaves the key with one type."""

import asyncio
from itertools import product

import pytest

import quorate
from quorate import Siblings, UsageError, WrongType
from quorate.consistency.store import shadowed_values, visible_state
from quorate.consistency.store.shadowed_values import ShadowedValues
from tests.consistency.store.sides import feed, isolate, key_owned, pass_time, rejoin, running
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

CRDTS = {
    "g_counter": lambda handle, n: handle.increment(n),
    "pn_counter": lambda handle, n: handle.increment(n),
    "g_set": lambda handle, n: handle.add(n),
    "or_set": lambda handle, n: handle.add(n),
    "lww_register": lambda handle, n: handle.set(n),
    "mv_register": lambda handle, n: handle.set(n),
    "sequence": lambda handle, n: handle.append(n),
    "flag": lambda handle, n: handle.enable(),
    "two_phase_set": lambda handle, n: handle.add(n),
    "or_map": lambda handle, n: handle.put(f"field {n}", n),
}
STRONG = {"consistency": "strong"}


def add_one(number):
    return number + 1


def write(store, kind, key, number):
    return CRDTS[kind](getattr(store, kind)(key), number)


async def crdt_meets_strong_write(size, kinds):
    async with running(size) as (cluster, stores):
        a, b = stores["a"], stores["b"]
        keys = {
            case: key_owned(cluster, by="a", not_by="b" * (size > 3), prefix=str(case))
            for case in product(kinds, ("put", "delete"), ("crdt first", "strong first"))
        }
        await isolate(cluster, "a")
        for (kind, strong, order), key in keys.items():
            if order == "crdt first":
                await write(a, kind, key, 5)
            await pass_time(0.01)
            await (b.put(key, "text", **STRONG) if strong == "put" else b.delete(key, **STRONG))
            await pass_time(0.01)
            if order == "strong first":
                await write(a, kind, key, 5)
        await rejoin(cluster)
        reported = [(one.key, one.reason) for one in await feed(a)]
        for (kind, strong, order), key in keys.items():
            survives = (strong, order) == ("delete", "strong first")
            assert reported.count((key, "type")) == (not survives)
            for store in stores.values():
                assert ((await store.get_entry(key)).type != "register") == survives
                if strong == "put":
                    assert await store.get(key) == "text"
                    with pytest.raises(WrongType):
                        await write(store, kind, key, 1)
            if strong == "put":
                await b.update(key, lambda text: text + "!")
            elif not survives:
                await write(b, kind, key, 1)
                await write(b, kind, f"fresh {key}", 1)
        await pass_time(2)
        for ((kind, strong, order), key), store in product(keys.items(), stores.values()):
            if strong == "put":
                assert await store.get(key) == "text!"
            elif order == "crdt first":
                fresh = await getattr(store, kind)(f"fresh {key}").value()
                assert await getattr(store, kind)(key).value() == fresh


@pytest.mark.parametrize("size", [3, 5])
def test_a_crdt_and_a_strong_write_end_with_one_type_and_a_conflict(size):
    run_scenario(crdt_meets_strong_write(size, CRDTS))


def test_a_type_that_follows_the_stamps_is_caught(monkeypatch):
    for module in (visible_state, shadowed_values):
        monkeypatch.setattr(module, "hides_crdt", lambda record, state: record.stamp >= state.stamp)
    with pytest.raises(AssertionError):
        run_scenario(crdt_meets_strong_write(3, ["pn_counter"]))


async def test_a_host_that_does_not_own_a_crdt_refuses_strong_writes_to_it():
    async with running(5, replicas=2) as (cluster, stores):
        key, store = key_owned(cluster, not_by="a"), stores["a"]
        await store.pn_counter(key).increment(5, wait_for=2)
        for call in (
            store.put(key, 1, **STRONG),
            store.delete(key, **STRONG),
            store.cas(key, 1, version=0),
            store.update(key, add_one, default=0, **STRONG),
            store.update(key, add_one, default=0, start_from="newest", **STRONG),
            store.promote(key),
        ):
            with pytest.raises(WrongType):
                await call
        assert await store.pn_counter(key).value() == 5


async def strong_update_over_eventual_value(size, replicas):
    async with running(size, replicas=replicas) as (cluster, stores):
        store, other = stores["a"], stores[max(stores)]
        keys = [key_owned(cluster, not_by="a" * (size > replicas), prefix=p) for p in "uvwxy"]
        updated, adopted, deleted, newest, overwritten = keys
        await store.put(deleted, 7, **STRONG)
        for key in keys:
            await store.put(key, 10, wait_for=min(size, replicas))
        await store.delete(deleted, wait_for=min(size, replicas))
        for _ in range(2):
            await store.update(updated, add_one, default=0, start_from="strong", **STRONG)
        await store.update(adopted, add_one, default=0, **STRONG)
        await store.update(deleted, add_one, default=0, start_from="strong", **STRONG)
        await store.put(overwritten, 4, **STRONG)
        await other.put(newest, 20)
        await asyncio.gather(
            *(one.update(newest, add_one, start_from="newest", **STRONG) for one in stores.values())
        )
        values = [await store.get(key, level="linearizable") for key in keys]
        assert values == [2, 11, 8, 20 + size, 4]
        assert [(one.key, one.reason, one.winner, one.losers) for one in await feed(store)] == [
            (updated, "hidden", 1, [10]),
            (deleted, "hidden", 8, [None]),
        ]
        with pytest.raises(UsageError, match="start_from"):
            await store.update(updated, add_one, start_from="latest")


@pytest.mark.parametrize(("size", "replicas"), [(1, 3), (3, 3), (3, 2), (5, 3)])
def test_a_strong_update_reports_the_value_it_hides_or_starts_from_it(size, replicas, caplog):
    run_scenario(strong_update_over_eventual_value(size, replicas))
    assert caplog.text.count("start_from='newest'") == 1


def test_a_value_hidden_in_silence_is_caught(monkeypatch):
    monkeypatch.setattr(ShadowedValues, "report_ignored", lambda *args: None)
    with pytest.raises(AssertionError):
        run_scenario(strong_update_over_eventual_value(1, 3))


async def test_a_value_that_arrives_hidden_is_reported_and_siblings_are_refused():
    async with running(3, resolver="siblings") as (cluster, stores):
        a, b, _ = stores.values()
        await isolate(cluster, "a")
        await a.put("k", 10)
        await a.put("both", 1)
        await b.put("both", 2)
        await b.update("k", add_one, default=0, start_from="newest", **STRONG)
        await rejoin(cluster)
        found = [(one.winner, one.losers) for one in await feed(b) if one.key == "k"]
        assert found == [(1, [10])]
        with pytest.raises(Siblings):
            await b.update("both", add_one, start_from="newest", **STRONG)


class Tally(quorate.Agent):
    consistency = "eventual"

    async def set(self, key):
        await self.state.put(key, 10)

    async def add(self, key, start_from):
        await self.state.update(key, add_one, default=0, start_from=start_from, **STRONG)
        return await self.state.get(key)


async def test_agent_state_has_the_same_option_and_report():
    async with running(1) as (cluster, _):
        host = cluster.hosts["a"]
        tally = await host.agents.start(Tally, "tally")
        for start_from, result in (("strong", 1), ("newest", 11)):
            await tally.set(start_from)
            assert await tally.add(start_from, start_from) == result
            assert await tally.add(start_from, "strong") == result + 1
        found = await feed(host.runtime.stores.request_handler.store("quorate.agents"))
        assert [(one.winner, one.losers) for one in found] == [(1, [10])]


@pytest.mark.parametrize("levels", [("strong", "eventual"), ("eventual", "strong")])
async def test_a_request_id_is_not_applied_again_at_another_level(levels):
    async with running(3) as (cluster, stores):
        how = {"default": 0, "request_id": "r"}
        await stores["a"].update("k", add_one, consistency=levels[0], **how)
        await pass_time(1)
        again = stores["b"].update("k", add_one, consistency=levels[1], **how)
        if levels[0] == "strong":
            with pytest.raises(UsageError, match="already used"):
                await again
        else:
            assert (await again).achieved == "eventual"
        assert await stores["b"].get("k") == 1
        for second in "ab":
            topic = cluster.hosts["a"].topic(second)
            await topic.publish("s", 1, consistency=levels[0], request_id="m")
            await pass_time(second == "b")
            topic = cluster.hosts[second].topic(second)
            receipt = await topic.publish("s", 1, consistency=levels[1], request_id="m")
            assert receipt.achieved == "strong"
            await pass_time(1)
            assert (await topic.info())["messages"] == 1
