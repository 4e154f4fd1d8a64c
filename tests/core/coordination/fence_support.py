"""Scenarios of fenced writes, which run on a host and through a client."""

import asyncio
from contextlib import suppress
from contextvars import Context, copy_context
from itertools import product

import pytest

import quorate
from quorate import If, LockLost, Then
from quorate.core.machine import commands

LARGE = bytes(1_100_000)
STRONG = {"consistency": "strong"}
WRITES = {
    "put": lambda one, key: one.kv.put(key, 1),
    "put with a ttl": lambda one, key: one.kv.put(key, 1, ttl=600),
    "put with an id": lambda one, key: one.kv.put(key, 1, request_id=key, retry=2),
    "large put": lambda one, key: one.kv.put(key, LARGE),
    "cas": lambda one, key: one.kv.cas(key, 1, version=0),
    "update": lambda one, key: one.kv.update(key, lambda _: 1),
    "increment": lambda one, key: one.kv.increment(key),
    "txn": lambda one, key: one.kv.txn(Then(quorate.put(key, 1))),
    "delete": lambda one, key: one.kv.delete(key),
    "delete_prefix": lambda one, key: one.kv.delete_prefix(key),
    "store put": lambda one, key: one.store("s").put(key, 1),
    "store put with an id": lambda one, key: one.store("s").put(key, 1, request_id=key),
    "store cas": lambda one, key: one.store("s").cas(key, 1, version=0),
    "store delete": lambda one, key: one.store("s").delete(key),
    "job": lambda one, key: one.queue("q").put(key),
    "job with an id": lambda one, key: one.queue("q").put(key, request_id=key),
    "jobs": lambda one, key: one.queue("q").put_many([key, key]),
    "publish": lambda one, key: one.topic("t").publish("s", key, **STRONG),
    "publish with an id": lambda one, key: one.topic("t").publish("s", 1, request_id=key, **STRONG),
}
HOST_WRITES = {
    "store update": lambda one, key: one.store("s").update(key, lambda _: 1),
    "append": lambda one, key: one.store("s").events("log").append(key),
}
WEAK_WRITES = {
    "weak put": lambda one, key: one.store("s").put(key, 1, consistency="eventual"),
    "weak delete": lambda one, key: one.store("s").delete(key, consistency="eventual"),
    "crdt": lambda one, key: one.store("s").pn_counter(key).increment(),
    "weak publish": lambda one, key: one.topic("t").publish("s", key, consistency="eventual"),
}


def writes_of(one):
    return WRITES | HOST_WRITES if isinstance(one, quorate.Host) else WRITES


async def revoke(host, name="l", *, by_holder=False):
    """Revoke the lease of a lock's or an election's holder, as an operator does."""
    group = host.runtime.group
    machine = await group.read_point("linearizable", None)
    lease = (machine.lock(name) or machine.election(name)).lease
    await group.propose(commands.lease_revoke(lease, by_holder=by_holder), 16, None)


def deafen(one):
    """Keep a holder from learning that its lease has ended, as if it had been paused."""
    one.leases.on_gone = lambda leases: None


async def lost_context(one, host):
    """Return the context of a block that has ended with the loss of its lock."""
    with pytest.raises(LockLost):
        async with one.lock("l", ttl=3):
            context = copy_context()
            await revoke(host)
            await asyncio.Event().wait()
    return context


async def stored(host):
    """Return everything that the writes above have stored."""
    machine = await host.runtime.group.read_point("linearizable", None)
    rows = [machine.kv_rows("", ns) for ns in ("", "s:s", "e:s", "quorate.topics")]
    jobs = [job.id async for job in host.queue("q").list()]
    return [(row.key, row.mod_revision) for some in rows for row in some], jobs


async def the_cluster_refuses_every_write(one, host, *, is_campaign=False):
    deafen(one)
    claim = one.election("l").campaign(ttl=60) if is_campaign else one.lock("l", ttl=60)
    with pytest.raises(LockLost, match="revoked"):
        async with one.lock("outer"), claim, one.lock("inner", shared=True):
            for name, write in writes_of(one).items():
                await write(one, name)
            await revoke(host)
            before = await stored(host)
            for name, write in writes_of(one).items():
                with pytest.raises(LockLost, match="'l'") as refused:
                    await asyncio.create_task(write(one, name if "delete" in name else f"{name}!"))
                assert refused.value.outcome == "not_applied", name
                if "an id" in name:  # a repeat has its first result
                    await write(one, name)
            assert await stored(host) == before
            assert not claim.lost  # the refusals do not say which of the locks is lost
    await one.kv.put("put with an id!", 2, request_id="put with an id!")
    assert await one.kv.get("put with an id!") == 2


async def a_lost_lock_fences_the_tasks_that_outlive_it(one, host):
    context = await lost_context(one, host)
    for name, write in (writes_of(one) | WEAK_WRITES).items():
        with pytest.raises(LockLost, match="'l' is lost"):
            await asyncio.create_task(write(one, name), context=context.copy())
    assert not any(key[0] != "d" for key, _ in (await stored(host))[0])
    assert await host.store("s").keys() == []


async def each_call_of_a_batch_has_its_own_fence(one, host):
    deafen(one)
    store, counters = host.store("s"), {"kv": one.kv}
    writes = {name: writes_of(one).get(name) for name in ("put", "job", "publish", "append")}
    if one is host:
        counters["store"] = store
    for name, keys in counters.items():
        writes[name] = lambda one, key, keys=keys: keys.update("n", lambda n: n + 1, default=0)
    with pytest.raises(LockLost):
        async with one.lock("held"):
            held = copy_context()
            async with one.lock("l", ttl=60):
                lost = copy_context()
                await revoke(host)
                contexts = [held, lost, lost, Context(), lost, held, Context(), lost] * 2
                for name, write in filter(lambda item: item[1], writes.items()):
                    calls = [
                        asyncio.create_task(write(one, name), context=context.copy())
                        for context in contexts
                    ]
                    ends = await asyncio.gather(*calls, return_exceptions=True)
                    errors = [type(end) if isinstance(end, Exception) else None for end in ends]
                    assert errors == [LockLost if c is lost else None for c in contexts], name
    assert {await keys.get("n") for keys in counters.values()} == {8}
    assert len((await stored(host))[1]) == 8


async def a_release_waits_for_writes_and_ends_the_fence(one, host):
    for name, write in writes_of(one).items():
        for leave in ("exit", "release", "resign"):
            claim = one.election("l").campaign() if leave == "resign" else one.lock("l")
            async with claim:
                context = copy_context()
                writing = asyncio.create_task(write(one, f"{name} {leave}"))
                await asyncio.sleep(0)
                if leave != "exit":
                    await getattr(claim, leave)()
                    assert writing.done(), (name, leave)
                    await one.kv.put("after", 1)
            assert writing.done(), (name, leave)
            await writing
            await asyncio.create_task(one.kv.put("later", 1), context=context)


async def a_write_during_a_release_waits_for_its_answer(one, host):
    async def later(write, name, ended):
        await ended.wait()
        await write(one, name)

    deafen(one)
    for ttl, end in product((60, None), ("release", "revocation", "expiry")):
        ended, error = asyncio.Event(), None
        try:
            async with one.lock("l", ttl=ttl):
                writes = [later(write, name, ended) for name, write in writes_of(one).items()]
                tasks = [asyncio.create_task(write) for write in writes]
                if end != "release":
                    await revoke(host, by_holder=end == "expiry")
                before = await stored(host)
                ended.set()
        except LockLost as lost:
            error = lost
        ends = await asyncio.gather(*tasks, return_exceptions=True)
        if end == "release":
            assert not any([error, *ends])
            await one.kv.delete("cas")
            await one.store("s").delete("store cas")
        else:
            assert error and await stored(host) == before, (ttl, end)
            one.leases.lose_all("of a test")


async def a_refused_write_shows_that_the_lock_is_lost(one, host):
    deafen(one)
    with pytest.raises(LockLost):
        async with one.lock("l", ttl=60) as lock:
            await revoke(host)
            for name, write in ({"put": WRITES["put"]} | WEAK_WRITES).items():
                with pytest.raises(LockLost):
                    await write(one, name)
            assert lock.lost


async def a_task_of_an_update_function_outlives_a_release(one, host):
    async def later():
        await ended.wait()
        await one.kv.put("later", 1)

    def start(_):
        tasks.append(asyncio.create_task(later()))
        return 1

    ended, tasks = asyncio.Event(), []
    async with one.lock("l"):
        await asyncio.gather(*(one.kv.update("k", start) for _ in range(3)))
        if one is host:
            for level in ("strong", "eventual"):
                await one.store("s").update(level, start, consistency=level)
    ended.set()
    await asyncio.gather(*tasks)


async def held_is_a_condition(one, host):
    async def holds(condition):
        return (await one.kv.txn(If(condition), Then(quorate.put("k", 1)))).succeeded

    deafen(one)
    lock = one.lock("l", ttl=60)
    assert not await holds(lock.held)
    await asyncio.create_task(lock.acquire())  # so that it does not fence this task
    assert await holds(lock.held) and not await holds(~lock.held)
    await revoke(host)
    assert not lock.lost and not await holds(lock.held) and await holds(~lock.held)
    await one.kv.put("not fenced", 1)
    with pytest.raises(LockLost, match="revoked"):
        await lock.release()
    with pytest.raises(quorate.UsageError, match="condition"):
        bool(lock.held)


async def a_revoked_lock_waits_for_its_holder(one, host):
    with pytest.raises(LockLost):
        async with one.lock("l", ttl=3):
            with suppress(asyncio.CancelledError):
                await revoke(host)
                await asyncio.Event().wait()
            with pytest.raises(quorate.Timeout):
                await host.lock("l", timeout=0).acquire()
    async with host.lock("l", timeout=0.5):
        pass


async def only_a_free_lock_is_taken_without_waiting(one, host):
    async with one.lock("l", timeout=0), one.election("l").campaign(timeout=0):
        with pytest.raises(quorate.Timeout, match="held by"):
            await host.lock("l", timeout=0).acquire()
        with pytest.raises(quorate.UsageError, match="not held"):
            await one.lock("l").release()
    lock = one.semaphore("l", 2, timeout=0)
    await lock.acquire()
    await lock.release()
    with pytest.raises(quorate.UsageError, match="not held"):
        await lock.release()


async def the_library_is_not_fenced(one, host):
    async def use_library():
        await one.registry.register("name", 1)
        await one.limit("limit", 10, per=1).take()
        await one.barrier("barrier", 1).wait()
        async with one.breaker("breaker"), one.lock("another"):
            pass
        if one is host:
            assert await one.cache("cache").get_or_compute("key", lambda: 1) == 1
            await one.cache("cache").invalidate("key")

    async def handle(_):
        await one.kv.increment("handled")

    context = await lost_context(one, host)
    await asyncio.create_task(use_library(), context=context.copy())
    workers = one.queue("q").work(handle), one.topic("t").watch(group="g", after=0).work(handle)
    tasks = [asyncio.create_task(work, context=context.copy()) for work in workers]
    changes = one.kv.watch("handled")
    await WRITES["job"](one, "a")
    await WRITES["publish"](one, "a")
    while (await anext(changes)).value < 2:
        pass
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


SCENARIOS = [
    the_cluster_refuses_every_write,
    a_lost_lock_fences_the_tasks_that_outlive_it,
    each_call_of_a_batch_has_its_own_fence,
    a_release_waits_for_writes_and_ends_the_fence,
    a_write_during_a_release_waits_for_its_answer,
    a_refused_write_shows_that_the_lock_is_lost,
    a_task_of_an_update_function_outlives_a_release,
    held_is_a_condition,
    a_revoked_lock_waits_for_its_holder,
    only_a_free_lock_is_taken_without_waiting,
    the_library_is_not_fenced,
]
