"""Retrying leases and locks after the first response was lost."""

import asyncio

import pytest

from quorate.core.coordination import background_release
from quorate.core.coordination.claims import Claims
from quorate.core.coordination.locks import Lock
from quorate.core.errors import LeaseExpired, OutcomeUnknown, Refused, Unavailable, UsageError
from tests.core.group.fake_group import HOP_S, MiniGroup, MiniHost
from tests.core.group.virtual import run_virtual

pytestmark = pytest.mark.runner(run=run_virtual)


async def lose_the_answer(mini: MiniGroup, host: MiniHost) -> None:
    """The next command of the host is applied by all others."""
    appended = len(mini.log)
    while len(mini.log) == appended:
        await mini.pass_time(HOP_S / 4)
    mini.cut(host.name)


@pytest.mark.parametrize("injected", [False, True])
async def test_a_lock_whose_answer_was_lost_does_not_block_a_retry(
    injected: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Injected bug: a retry does not check the outcome of the first attempt."""
    if injected:
        monkeypatch.setattr(Claims, "wait_left", never)

    async with MiniGroup() as mini:
        a, b = mini.hosts["a"], mini.hosts["b"]
        await b.leases.session()
        first = asyncio.ensure_future(enter(b))
        await lose_the_answer(mini, b)
        with pytest.raises(Unavailable):
            await first
        held = a.machine.lock("l")
        assert held is not None, "it was granted, and nobody knows"
        await mini.pass_time(
            background_release.TRY_S + background_release.PAUSE_S / 2
        )  # between two attempts to undo it
        mini.heal("b")
        if injected:
            with pytest.raises(Refused, match="another"):
                await enter(b)
            return
        assert await enter(b) > held.token
        await mini.pass_time(1)
        assert a.machine.lock("l") is None


async def enter(host: MiniHost) -> int:
    async with Lock(host.claims, "l", ttl=None, timeout=1.8, wait=False) as lock:
        return lock.token


async def never(*_: object) -> bool:
    return False


async def test_a_retried_claim_is_queued_once() -> None:
    async def stand(host: MiniHost) -> int:
        async with host.lock("l", timeout=1.8) as lock:
            return lock.token

    async with MiniGroup() as mini:
        a, b = mini.hosts["a"], mini.hosts["b"]
        await b.leases.session()
        async with a.lock("l", ttl=30):
            first = asyncio.ensure_future(stand(b))
            await lose_the_answer(mini, b)
            with pytest.raises(Unavailable):
                await first
            mini.heal("b")
            again = asyncio.ensure_future(stand(b))
            await mini.pass_time(1)
            held = a.machine.lock("l")
            assert held is not None and len(held.waiters) == 1
        assert await again > 0


async def test_a_lease_is_granted_once_for_a_request() -> None:
    async with MiniGroup() as mini:
        a, b = mini.hosts["a"], mini.hosts["b"]
        first = asyncio.ensure_future(b.leases.grant(30, request_id="r-1", timeout=1))
        await lose_the_answer(mini, b)  # of the first command, which begins to keep ids
        mini.heal("b")
        await lose_the_answer(mini, b)
        with pytest.raises(OutcomeUnknown) as unknown:
            await first
        assert unknown.value.request_id == "r-1"
        mini.heal("b")
        lease = await b.leases.grant(30, request_id="r-1", retry=3)
        assert await b.leases.grant(30, request_id="r-1") is lease
        other = await a.leases.grant(30, request_id="r-1")
        assert other.id == lease.id and len(a.machine.leases()) == 1
        await mini.pass_time(60)
        assert not lease.lost and not other.lost
        await lease.revoke(retry=2)
        await other.revoke(request_id="r-2")
        with pytest.raises(LeaseExpired, match="has ended"):
            await a.leases.grant(30, request_id="r-1")
        with pytest.raises(UsageError):
            await a.leases.grant(30, request_id="")
        assert (await a.leases.grant(30, retry=2)).id != lease.id


async def test_a_cancelled_grant_leaves_a_lease_only_to_who_can_ask_for_it() -> None:
    async with MiniGroup() as mini:
        a = mini.hosts["a"]
        await a.kv.put("k", 1, request_id="begin")
        for request_id, left in ((None, 0), ("r-1", 1)):
            granting = asyncio.ensure_future(a.leases.grant(30, request_id=request_id, retry=2))
            await mini.pass_time(1.5 * HOP_S)
            granting.cancel()
            await mini.pass_time(1)
            assert len(a.machine.leases()) == left
