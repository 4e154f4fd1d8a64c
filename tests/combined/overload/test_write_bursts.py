"""A burst of reads or writes waits for room instead of meeting a fixed limit."""

import asyncio
from itertools import count

import pytest

from tests.combined.overload.load import at_once, counted
from tests.combined.overload.support import VALUE, on_follower

pytestmark = pytest.mark.slow


@pytest.mark.runner(run=on_follower, hosts=1)
async def test_strong_writes_of_any_total_size_wait(host, cluster, /):
    value = bytes(500_000)
    outcomes = await at_once(lambda: host.kv.put("key", value, timeout=60), 150)
    assert counted(outcomes) == {"ok": 150}


@pytest.mark.runner(run=on_follower, hosts=5, bytes_per_s=None)
async def test_updates_and_reads_of_keys_with_other_owners_wait(host, cluster, /):
    store, written, read = host.store("s", replicas=1, consistency="eventual"), count(), count()
    await store.put("first", 1)
    outcomes = await at_once(lambda: store.put(f"key {next(written)}", 1), 2000)
    outcomes += await at_once(lambda: store.get(f"key {next(read)}"), 2000)
    assert counted(outcomes) == {"ok": 4000}


@pytest.mark.runner(run=on_follower, bytes_per_s=None)
async def test_a_hiccup_of_the_disks_gets_no_write_refused(host, cluster, /):
    def set_sync(seconds):
        for machine in cluster.world.machines.values():
            machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = seconds

    set_sync(0.3)
    asyncio.get_running_loop().call_later(3.2, set_sync, 0.001)
    assert counted(await at_once(lambda: host.kv.put("key", VALUE), 400)) == {"ok": 400}


@pytest.mark.runner(run=on_follower, bytes_per_s=None)
async def test_callers_wait_for_room_in_the_queue_of_a_lock(host, cluster, /, monkeypatch):
    async def hold():
        async with host.lock("lock", timeout=60):
            pass

    monkeypatch.setattr("quorate.core.machine.locks.QUEUE_WAITERS_MAX", 3)
    assert counted(await at_once(hold, 20)) == {"ok": 20}


@pytest.mark.runner(run=on_follower, bytes_per_s=None)
async def test_waiters_beyond_the_queue_join_it_together(host, cluster, /, monkeypatch):
    async def hold():
        async with host.semaphore("name", 50):
            pass

    monkeypatch.setattr("quorate.core.machine.locks.QUEUE_WAITERS_MAX", 100)
    before = await host.kv.put("mark", 0)
    assert counted(await at_once(hold, 600)) == {"ok": 600}
    assert (await host.kv.put("mark", 1)).index - before.index < 200


@pytest.mark.parametrize("kind", ["lock", "semaphore", "election"])
@pytest.mark.runner(run=on_follower, bytes_per_s=None)
async def test_waiters_beyond_the_queue_commit_nothing(host, cluster, /, monkeypatch, kind):
    claim = {
        "lock": lambda: host.lock("name"),
        "semaphore": lambda: host.semaphore("name", 2),
        "election": lambda: host.election("name").campaign(),
    }[kind]
    released, served = asyncio.Event(), []

    async def hold(number):
        async with claim():
            served.append(number)
            await released.wait()

    monkeypatch.setattr("quorate.core.machine.locks.QUEUE_WAITERS_MAX", 3)
    holders = asyncio.gather(*map(hold, range(20)))
    await asyncio.sleep(2)  # tidy-ok: virtual time
    before = await host.kv.put("mark", 0)
    await asyncio.sleep(10)  # tidy-ok: virtual time
    assert (await host.kv.put("mark", 1)).index - before.index <= 3
    released.set()
    await holders
    assert sorted(served) == list(range(20))
