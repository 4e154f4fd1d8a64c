"""Scenarios in which a fence covers `acquire()`, asks, tells and runs.

`one` is the holder, which is a host or a client. The agents run on `host`.
"""

import asyncio
from contextlib import nullcontext, suppress

import pytest

import quorate
from quorate import LockLost
from quorate.core.group.borrowed_claims import release_key
from quorate.core.system.fence import current_fence
from tests.core.coordination.fence_support import WEAK_WRITES, WRITES, deafen, lost_context, revoke
from tests.hosts.runs.hosts import pause

GATES = {}
"""Key -> (set when its turn has started, set to let it continue)."""
STARTED = []


async def pass_gate(key):
    STARTED.append(key)
    if key in GATES:
        GATES[key][0].set()
        await GATES[key][1].wait()


def gate(key):
    GATES[key] = asyncio.Event(), asyncio.Event()
    return GATES[key]


class Account(quorate.Agent):
    share_commits = True

    async def get(self, key):
        return await self.state.get(key)

    async def put(self, key):
        await pass_gate(key)
        await self.state.put(key, 1)

    async def write(self, key):
        await pass_gate(key)
        await quorate.host_of(self).kv.put(key, 1)

    async def forward(self, key):
        await quorate.host_of(self).agents.get(Account, "other").put(key)

    async def stream(self, key):
        yield 1
        await self.put(key)

    async def leave_ask(self, key, raises):
        self.pending = quorate.host_of(self).agents.get(Account, "other").ask.put(key)
        if raises:
            raise ValueError(key)

    async def leave_task(self, key):
        self.pending = asyncio.create_task(self.write(key))

    async def join(self):
        await self.pending

    async def write_locked(self, key):
        async with quorate.host_of(self).lock("l"):
            await self.write(key)
        await self.state.put(key, 1)

    async def keep_lock(self):
        await quorate.host_of(self).lock("l", ttl=60).acquire()

    @quorate.durable
    async def run(self, key):
        await quorate.step("write", self.write, key)


class Eventual(Account):
    consistency = "eventual"


async def start(one, host):
    """Return the proxies of a strong and of an eventual agent."""
    GATES.clear()
    STARTED.clear()
    for cls in (Account, Eventual):
        host.agents.register(cls)
    for cls, name in ((Account, "account"), (Account, "other"), (Eventual, "eventual")):
        await host.agents.start(cls, name, hints={"host": host.id})
    return one.agents.get(Account, "account"), one.agents.get(Eventual, "eventual")


def claims_of(one, name="l"):
    return (
        one.lock(name, ttl=60),
        one.semaphore(name, 2, ttl=60),
        one.election(f"{name}-leader").campaign(ttl=60),
    )


async def lose(claim, host):
    await revoke(host, claim.name)


async def is_fenced(one):
    try:
        await one.kv.put("probe", 1)
    except LockLost:
        return True
    return False


# --- acquire --------------------------------------------------------------------------------------


async def acquire_fences_until_the_release(one, host):
    async def outlive():
        await released.wait()
        return await is_fenced(one)

    deafen(one)
    for lock in claims_of(one)[:2]:
        released = asyncio.Event()
        await asyncio.wait_for(lock.acquire(), 30)
        child = asyncio.create_task(outlive())
        assert not await is_fenced(one)
        await lose(lock, host)
        for name, write in (WRITES | WEAK_WRITES).items():
            with pytest.raises(LockLost):
                await write(one, name)
        with pytest.raises(LockLost, match=r"until release.*in the task that it protects"):
            await one.kv.put("k", 1)
        with pytest.raises(LockLost):
            await lock.release()
        released.set()
        assert not await is_fenced(one), "fenced after its release"
        assert await child, "a task of the former holder is free"


async def a_lock_that_is_handed_on_frees_both_tasks(one, host):
    async def release(lock):
        with suppress(LockLost):
            await lock.release()
        return await is_fenced(one)

    deafen(one)
    for is_lost in (False, True):
        for is_writing in (False, True):
            lock = one.lock("l", ttl=60)
            await lock.acquire()
            if is_lost:
                await lose(lock, host)
            other = asyncio.create_task(release(lock))
            if is_writing:  # the release finds the holder in the middle of a write
                with pytest.raises(LockLost) if is_lost else nullcontext():
                    await one.kv.update("n", lambda n: n + 1, default=0)
            assert not await other, "fenced after its release"
            assert not await asyncio.create_task(is_fenced(one)), "fenced after its release"
            assert current_fence.get() is None


async def taking_a_lost_lock_again_replaces_its_fence(one, host):
    lost = one.lock("l", ttl=3)
    await lost.acquire()
    await revoke(host, by_holder=True)
    await lost.wait_lost()
    async with one.lock("another"):
        assert await is_fenced(one)
    await (lock := one.lock("l")).acquire()
    assert not await is_fenced(one), "fenced by an earlier grant"
    await lock.release()


async def a_turn_leaves_no_fence_to_the_next(one, host):
    account, _ = await start(one, host)
    await account.keep_lock()
    await revoke(host)
    await account.write("k")


# --- messages of a holder that has lost its lock --------------------------------------------------


async def a_turn_is_refused_on_entry(one, host):
    account, eventual = await start(one, host)
    deafen(one)
    for claim in claims_of(one):
        with pytest.raises(LockLost):
            async with one.lock("outer"), claim:
                await account.options(request_id=claim.kind).put("first")
                await lose(claim, host)
                STARTED.clear()
                calls = [account.put("k"), account.ask.put("k"), eventual.put("k")]
                calls += [account.options(retry=3).put("k"), anext(account.stream("k"))]
                calls += [account.run("k"), one.runs.start(account.run("k"))]
                for error in await asyncio.gather(*calls, return_exceptions=True):
                    assert isinstance(error, LockLost), "a lost lock started a turn or a run"
                    assert error.outcome == "not_applied"
                await account.options(request_id=claim.kind).put("first")  # a repeat
        assert not STARTED and not await one.runs.list()


async def a_turn_is_refused_when_it_writes(one, host):
    account, _ = await start(one, host)
    deafen(one)
    for method in ("put", "write", "forward"):
        entered, go = gate(method)
        with pytest.raises(LockLost):
            async with one.lock("l", ttl=60) as lock:
                pending = getattr(account.ask, method)(method)
                await entered.wait()
                await lose(lock, host)
                go.set()
                await asyncio.wait([pending.future])
        with pytest.raises(LockLost, match="lock 'l' is lost"):
            await pending
        other = one.agents.get(Account, "other")
        assert {await keys.get(method) for keys in (account, other, one.kv)} == {None}


async def a_revoked_lock_refuses_the_turn_that_outlives_its_release(one, host):
    account, _ = await start(one, host)
    deafen(one)
    entered, go = gate("k")
    with pytest.raises(LockLost):
        async with one.lock("l", ttl=60) as lock:
            pending = account.ask.put("k")
            await entered.wait()
            await lose(lock, host)
    go.set()
    with pytest.raises(LockLost):
        await pending


async def a_refused_turn_fails_no_other(one, host):
    account, _ = await start(one, host)
    deafen(one)
    (blocked, unblock), (entered, go) = gate("block"), gate("fenced")
    before = [account.ask.put(key) for key in ("block", "before")]
    await blocked.wait()
    with pytest.raises(LockLost):
        async with one.lock("l", ttl=60) as lock:
            fenced = account.ask.put("fenced")
            unblock.set()
            await entered.wait()
            await lose(lock, host)
    after = [account.ask.put("after"), account.ask.get("fenced")]
    await pause(0.1)
    go.set()
    with pytest.raises(LockLost):
        await fenced
    assert await asyncio.gather(*before, *after) == [None] * 4
    assert await account.get("before") == await account.get("after") == 1


async def a_known_loss_stops_messages_at_the_sender(one, host):
    async def send():
        await account.options(request_id="ask").put("first")
        await one.runs.start(account.options(request_id="run").run("first"))
        for delivery in (None, "at_most_once", "at_least_once", "exactly_once"):
            with pytest.raises(LockLost):
                account.options(delivery=delivery).tell.put("k")
        with pytest.raises(LockLost):
            account.ask.put("k")
        for call in (eventual.put("k"), account.options(request_id="new").put("k")):
            with pytest.raises(LockLost):
                await call
        with pytest.raises(LockLost):
            await one.runs.start(account.run("k"))

    account, eventual = await start(one, host)
    await account.options(request_id="ask").put("first")
    await account.options(request_id="run").run("first")
    await asyncio.create_task(send(), context=await lost_context(one, host))
    assert await account.get("k") is None and "k" not in STARTED


async def the_ask_of_a_handler_is_fenced(one, host):
    async def handle(_):
        with suppress(LockLost):
            async with one.lock("l", ttl=60) as lock:
                await lose(lock, host)
                await account.put("k")

    account, _ = await start(one, host)
    deafen(one)
    worker = asyncio.create_task(one.queue("q").work(handle))
    await (await one.queue("q").put(1))
    worker.cancel()
    await asyncio.wait([worker])
    assert not STARTED, "a lost lock started a turn or a run"


# --- false alarms ---------------------------------------------------------------------------------


async def nothing_is_refused_after_a_clean_release(one, host):
    account, _ = await start(one, host)
    other = one.agents.get(Account, "other")
    for number, method in enumerate(("put", "write", "forward", "write_locked")):
        for kind, claim in enumerate(claims_of(one)):
            entered, go = gate(key := f"{number} {kind}")
            async with claim:
                running = getattr(account.ask, method)(key)
                waiting = account.ask.put(f"waiting {key}")
                if method != "write_locked":  # that turn waits for the lock of this block
                    await entered.wait()
            go.set()
            await asyncio.gather(running, waiting)
            assert 1 in [await keys.get(key) for keys in (account, other, one.kv)]


async def a_turn_outlives_its_cancelled_ask_and_the_release(one, host):
    account, _ = await start(one, host)
    for key in ("cancelled", "timed out"):
        entered, go = gate(key)
        async with one.lock("l"):
            asking = asyncio.ensure_future(account.options(timeout=1).put(key))
            await entered.wait()
            if key == "cancelled":
                asking.cancel()
            await asyncio.gather(asking, return_exceptions=True)
        await pause(1)
        go.set()
        assert await account.get(key) == 1, "refused after a clean release"


async def the_ask_of_a_turn_outlives_the_release(one, host):
    account, _ = await start(one, host)
    for raises in (False, True):
        entered, go = gate(key := f"{raises}")
        async with one.lock("l"):
            with suppress(ValueError):
                await account.leave_ask(key, raises)
            await entered.wait()
        await pause(1)
        go.set()
        await account.join()


async def the_tasks_and_runs_of_a_turn_are_free(one, host):
    account, _ = await start(one, host)
    deafen(one)
    gates = gate("task"), gate("run")
    with pytest.raises(LockLost):
        async with one.lock("l", ttl=60) as lock:
            await account.leave_task("task")
            run = await one.runs.start(account.run("run"))
            await lose(lock, host)
    for _, go in gates:
        go.set()
    await asyncio.gather(account.join(), run)
    assert await one.kv.get_many(["task", "run"]) == {"task": 1, "run": 1}


async def a_release_is_recorded_only_while_an_ask_needs_it(one, host):
    async def is_recorded():
        machine = await host.runtime.group.read_point("linearizable", None)
        return machine.knows_request(release_key(claims))

    account, _ = await start(one, host)
    async with one.lock("l"):
        claims = current_fence.get().claims
        await asyncio.gather(account.put("k"), account.forward("k"), account.run("k"))
    assert not await is_recorded()
    _, go = gate("slow")
    async with one.lock("l"):
        claims = current_fence.get().claims
        pending = account.ask.put("slow")
    assert await is_recorded()
    go.set()
    await pending
    for _ in range(100):
        await pause(0.1)
        if not await is_recorded():
            return
    pytest.fail("the record of a release was kept")


SCENARIOS = [
    acquire_fences_until_the_release,
    a_lock_that_is_handed_on_frees_both_tasks,
    taking_a_lost_lock_again_replaces_its_fence,
    a_turn_leaves_no_fence_to_the_next,
    a_turn_is_refused_on_entry,
    a_turn_is_refused_when_it_writes,
    a_revoked_lock_refuses_the_turn_that_outlives_its_release,
    a_refused_turn_fails_no_other,
    a_known_loss_stops_messages_at_the_sender,
    the_ask_of_a_handler_is_fenced,
    nothing_is_refused_after_a_clean_release,
    a_turn_outlives_its_cancelled_ask_and_the_release,
    the_ask_of_a_turn_outlives_the_release,
    the_tasks_and_runs_of_a_turn_are_free,
    a_release_is_recorded_only_while_an_ask_needs_it,
]
