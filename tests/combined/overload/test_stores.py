"""Eventual updates that wait for other hosts are refused instead of timing out."""

import asyncio
from dataclasses import replace
from itertools import count

import pytest

from quorate.consistency.store.admission import StoreBacklog
from tests.combined.overload.load import at_once, counted, offer
from tests.combined.overload.support import VALUE, on_follower

pytestmark = pytest.mark.slow


def burst_of(rate, **options):
    async def scenario(host, cluster):
        numbers, refused = count(), []
        store = host.store("s", consistency="eventual")

        async def put():
            key = f"key {next(numbers)}"
            refused.append(key)
            await store.put(key, VALUE, consistency="eventual", **options)
            refused.remove(key)

        await put()
        strong = asyncio.create_task(offer(lambda: host.kv.put("key", 1), 2, 6))
        burst = await offer(put, rate, 6)
        await offer(put, 5, 3)
        after = await offer(put, 5, 2)
        burst = counted(await burst)
        if burst.keys() == {"ok", "Overloaded"}:
            assert [await store.get(key, default=None) for key in refused[:20]] == [None] * 20
        return burst, counted(await after), counted(await (await strong))

    return scenario


@pytest.mark.parametrize(
    ("hosts", "rate", "options"),
    [(3, 100, {"wait_for": 2}), (3, 50, {"wait_for": 3}), (5, 300, {})],
    ids=["wait_for=2", "wait_for=3", "forwarded"],
)
def test_the_excess_is_refused_and_strong_writes_continue(hosts, rate, options):
    burst, after, strong = on_follower(burst_of(rate, **options), hosts, bytes_per_s=0.7e6)
    assert burst.keys() == {"ok", "Overloaded"}
    assert burst["ok"] >= 6 * 14
    assert after.keys() == strong.keys() == {"ok"}


def test_injected_bug_without_admission_updates_time_out_after_the_burst(monkeypatch):
    monkeypatch.setattr(StoreBacklog, "check", lambda *_: None)
    _, after, _ = on_follower(burst_of(100, wait_for=2))
    assert after.keys() == {"OutcomeUnknown"}


@pytest.mark.runner(run=on_follower, hosts=1)
async def test_updates_wait_for_the_disk_and_a_refused_one_is_not_applied(host, cluster, /):
    store, keys = host.store("s", consistency="eventual"), count()
    await store.put("first", 1, retry=1)
    writer = host.runtime.stores.replica.writer
    writer.config = replace(writer.config, unsynced_bytes_max=120_000)
    assert counted(await at_once(lambda: store.put("early", VALUE, retry=1), 30)) == {"ok": 30}
    await asyncio.sleep(1)  # tidy-ok: virtual time
    disk = cluster.world.machines["a"].disk.model
    disk.latency_min_s = disk.latency_max_s = 0.4
    outcomes = await at_once(lambda: store.put(f"key {next(keys)}", VALUE, timeout=0.2), 6)
    stored = [await store.get(f"key {key}", default=None) is not None for key in range(6)]
    assert [name != "Overloaded" for name, _ in outcomes] == stored == [True] * 2 + [False] * 4


@pytest.mark.runner(run=on_follower, hosts=1, sync_s=0.02)
async def test_updates_that_wait_for_the_disk_stay_atomic_and_in_order(host, cluster, /):
    store = host.store("s", consistency="eventual")
    await store.put("count", 0)
    writer = host.runtime.stores.replica.writer
    writer.config = replace(writer.config, unsynced_bytes_max=200_000)

    async def write_after_the_first_sync():
        await store.put("first", 1)
        await store.put("key", "new")

    await asyncio.gather(
        write_after_the_first_sync(),
        *(store.put("large", VALUE) for _ in range(3)),
        *(store.update("count", lambda count: count + 1) for _ in range(20)),
        store.put("key", "old"),
    )
    assert (await store.get("count"), await store.get("key")) == (20, "new")
