"""A former owner drops a large partition over several turns of its loop."""

import asyncio

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.replica import key_states
from quorate.consistency.replica.key_states import StoreStates
from tests.chaos.virtual.support import run


@pytest.mark.parametrize("keys_max", [2, 1000], ids=["slices", "injected bug: all at once"])
def test_keys_are_dropped_in_slices_and_none_is_lost(keys_max, monkeypatch):
    monkeypatch.setattr(key_states, "REMOVED_MAX_KEYS", keys_max)
    remove_some, sizes = StoreStates.remove_some, []

    def counted(held, partition):
        before = len(list(held.keys(partition)))
        remove_some(held, partition)
        sizes.append(before - len(list(held.keys(partition))))

    monkeypatch.setattr(StoreStates, "remove_some", counted)
    cluster = VirtualCluster(1, {}, seed=1)

    async def scenario():
        a = cluster.hosts["a"]
        store = a.store("s", replicas=1, consistency="eventual")
        await store.put("k0", 0)
        replica = a.runtime.stores.replica
        keys = [f"k{n}" for n in range(2000) if replica.partition_of("s", f"k{n}") < 16]
        await asyncio.gather(*(store.put(key, 1) for key in keys))
        b = await cluster.restart("b", peers={}, join=True)
        await a.members.add("b", "b:1")
        await asyncio.sleep(15)  # tidy-ok: virtual time
        assert all(replica.owns("s", key) for key in replica.keys("s"))
        assert {
            await b.store("s", replicas=1, consistency="eventual").get(key) for key in keys
        } == {1}
        assert (max(sizes) <= 2) == (keys_max == 2)

    run(cluster, scenario())
