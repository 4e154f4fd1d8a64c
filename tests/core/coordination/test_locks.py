"""Locks that several hold, locks without a block, and who holds them."""

import asyncio

import pytest

import quorate
from quorate.core.group.subscriptions import Subscriptions
from quorate.core.machine import commands, locks
from tests.core.coordination.guards.hosts import cut_off, scenario
from tests.hosts.runs.hosts import pause


async def in_line(lock):
    waiting = asyncio.ensure_future(lock.acquire())
    await pause(0.2)
    return waiting


async def names(lock):
    return [holder.name for holder in await lock.holders()]


@scenario
async def test_readers_hold_together_and_none_passes_a_waiting_writer(a, b, c):
    first, second, late = (host.lock("doc", shared=True) for host in (a, b, a))
    writer = c.lock("doc")
    read = [await first.acquire(), await second.acquire()]
    writing, reading = await in_line(writer), await in_line(late)
    assert await names(writer) == ["a", "b"]
    await first.release()
    assert (await names(writer), writing.done(), reading.done()) == (["b"], False, False)
    await second.release()
    written = await writing
    await pause(0.2)
    assert not reading.done()
    await writer.release()
    assert max(read) < written < await reading


@scenario
async def test_a_writer_that_gives_up_lets_the_readers_behind_it_in(a, b, c):
    async with a.lock("doc", shared=True):
        writing = await in_line(b.lock("doc", timeout=1))
        async with c.lock("doc", shared=True) as lock:
            assert await names(lock) == ["a", "c"]
        with pytest.raises(quorate.Timeout, match="another: 'a'"):
            await writing


@scenario
async def test_a_lock_as_the_first_release_takes_it_excludes_readers(a, b):
    lease, reader = await a.leases.grant(30), b.lock("doc", shared=True, wait=False)
    async with reader:
        plain = commands.lock_acquire("doc", lease.id, b"\xff\x01" + b"\xff" * 10)
        assert (await a.runtime.group.propose(plain, 64, None))[2][1:] == [0, 1]
    with pytest.raises(quorate.Held, match="held by another"):
        await reader.acquire()
    await lease.revoke()
    assert await reader.acquire()


@scenario
async def test_a_semaphore_fills_its_slots_and_a_release_wakes_few(a, b, c):
    inside, seen, looks, holding = set(), [], [], locks.holding

    async def work(host):
        async with host.semaphore("gpu", 5, timeout=60) as slot:
            inside.add(slot)
            seen.append(len(inside))
            await pause(0.05 + len(seen) % 7 / 100)
            inside.remove(slot)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(locks, "holding", lambda line: looks.append(1) or holding(line))
        await asyncio.gather(*map(work, (a, b, c) * 30))
    assert (max(seen), len(seen), await names(a.lock("gpu"))) == (5, 90, [])
    assert len(looks) < 6 * 90
    assert a.runtime.group.subscriptions.waiting == 0


@scenario
async def test_a_partitioned_holder_learns_of_its_loss_before_its_slot_is_reassigned(
    cluster, a, b, c
):
    await a.semaphore("gpu", 2).acquire()
    slot = c.semaphore("gpu", 2, ttl=2)
    await slot.acquire()
    lost = asyncio.ensure_future(slot.wait_lost())
    cut_off(cluster, c)
    await b.semaphore("gpu", 2, timeout=10).acquire()
    assert "could not be renewed" in lost.result()
    with pytest.raises(quorate.LockLost):
        await slot.release()


@scenario
async def test_a_lock_is_released_by_any_task_and_taken_again(a):
    lock = a.lock("door")
    assert await lock.wait_lost() == "it is not held"
    token, twice = await asyncio.gather(lock.acquire(), lock.acquire(), return_exceptions=True)
    assert "in use" in str(twice)
    why, *_ = await asyncio.gather(lock.wait_lost(), lock.release())
    assert why == "it was released"
    async with lock:
        assert lock.token > token
        await lock.release()
    assert a.statistics()["claims"] == {"held": 0, "releasing": 0}


@scenario
async def test_a_refusal_names_the_holder(a, b):
    async with a.lock("door", holder="night job") as lock, a.election("boss").campaign() as lead:
        with pytest.raises(quorate.Held, match="another: 'night job'") as held:
            await b.lock("door", wait=False).acquire()
        assert held.value.holder[:2] == ("night job", lock.token)
        assert 0 < a.runtime.group.clock.wall() - held.value.holder.since < 1
        with pytest.raises(quorate.Held, match="another: 'a'") as held:
            await b.election("boss").campaign(wait=False).__aenter__()
        assert await b.election("boss").holders() == [held.value.holder]
        assert held.value.holder.token == lead.term


@scenario
async def test_the_fewest_slots_count_and_mistakes_are_refused(a):
    async with a.semaphore("gpu", 2), a.semaphore("gpu", 9):
        with pytest.raises(quorate.Held):
            await a.semaphore("gpu", 9, wait=False).acquire()
    for slots in (0, 1001, 2.0, True):
        with pytest.raises(quorate.UsageError, match="slots"):
            a.semaphore("gpu", slots)
    with pytest.raises(quorate.LimitExceeded, match="holder"):
        a.lock("door", holder="x" * 129)


@pytest.mark.parametrize(
    "test",
    [
        test_readers_hold_together_and_none_passes_a_waiting_writer,
        test_a_semaphore_fills_its_slots_and_a_release_wakes_few,
    ],
    ids=["readers", "slots"],
)
def test_one_holder_too_many_is_found(test, monkeypatch):
    holding = locks.holding

    def one_more(line):
        line = list(line)
        return line[: len(list(holding(line))) + 1]

    monkeypatch.setattr(locks, "holding", one_more)
    with pytest.raises(AssertionError):
        test()


@scenario
async def test_readers_leave_without_a_search_for_holders_if_only_a_writer_waits(a):
    readers, looks, holding = [a.lock("doc", shared=True) for _ in range(40)], [], locks.holding
    await asyncio.gather(*(reader.acquire() for reader in readers))
    writing = await in_line(a.lock("doc"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(locks, "holding", lambda line: looks.append(1) or holding(line))
        for reader in readers:
            await reader.release()
        assert await writing
    assert (looks, a.runtime.group.subscriptions._sharers) == ([], {})


def test_a_reader_that_nobody_wakes_is_found(monkeypatch):
    monkeypatch.setattr(Subscriptions, "_wake_sharers", lambda *_: None)
    with pytest.raises(quorate.Timeout, match="not granted within 60"):
        test_a_writer_that_gives_up_lets_the_readers_behind_it_in()


@scenario
async def test_a_revoked_lease_is_lost_at_once_without_calling_its_listeners(a):
    lease, heard = await a.leases.grant(5), []
    lease.when_lost(heard.append)
    await lease.revoke()
    assert (lease.lost, lease.remaining) == ("it was revoked", 0)
    await pause(6)
    await lease.revoke()
    assert (lease.lost, heard, a.leases.statistics()["lost_total"]) == ("it was revoked", [], 0)


async def holding(lock):
    async def hold():
        async with lock:
            await pause(1000)

    block = asyncio.ensure_future(hold())
    await pause(0.2)
    return block


@scenario
async def test_revoking_the_session_lease_ends_its_locks_and_a_new_one_is_granted(a, b):
    block, session = await holding(b.lock("door")), await b.leases.session()
    await session.revoke()
    assert block.done() and isinstance(block.exception(), quorate.LockLost)
    async with b.lock("door"):
        assert await b.leases.session() is not session


@scenario
async def test_a_host_that_stops_ends_its_block_before_another_gets_the_lock(a, b):
    block = await holding(b.lock("door"))
    stopping = asyncio.ensure_future(b.stop())
    async with a.lock("door"):
        assert block.done() and isinstance(block.exception(), quorate.LockLost)
    await stopping


@scenario
async def test_a_listener_that_raises_harms_no_other_listener_or_lease(a):
    lease, other, reasons = await a.leases.grant(5), await a.leases.grant(5), []
    lease.when_lost(lambda reason: 1 / 0)
    lease.when_lost(reasons.append)
    await a.runtime.group.propose(commands.lease_revoke(lease.id), 32, 5)
    await pause(10)
    assert (a.state, len(reasons), other.lost) == ("running", 1, "")
