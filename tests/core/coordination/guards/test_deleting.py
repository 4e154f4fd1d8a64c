"""Deleting limits and breakers, and what other processes see."""

import asyncio
from contextlib import suppress
from unittest.mock import patch

import pytest

import quorate
from quorate.core.coordination.guard_and_barrier_rows import BREAKERS, LIMITS
from quorate.core.coordination.guards import guards
from tests.core.coordination.guards.hosts import cut_off, heal, scenario
from tests.hosts.runs.hosts import pause


def stored(host):
    return [
        row
        for ns in (LIMITS, BREAKERS)
        for row in host.runtime.group.machine.kv_range(prefix="", ns=ns)
    ]


async def fail(breaker):
    with suppress(OSError):
        async with breaker:
            raise OSError
    await pause(0.5)


@scenario
async def test_a_deleted_limit_starts_empty_with_the_options_of_its_next_user(a, b, c):
    await b.limit("l", 2, per=3600).take(2)
    assert [await a.limit("l").delete() for _ in range(2)] == [True, False]
    with pytest.raises(quorate.UsageError, match="no amount"):
        await c.limit("l").take()
    await b.limit("l", 2, per=3600).take(2, wait=False)
    with pytest.raises(quorate.Overloaded):
        await c.limit("l").take(wait=False)


@scenario
async def test_a_refund_does_not_bring_a_deleted_limit_back(a, b):
    async with b.limit("l", 100).take(50) as budget:
        await a.limit("l").delete()
        budget.used = 10
    await pause(5)
    assert not stored(a)


@scenario
async def test_a_deleted_breaker_is_closed_and_keeps_working(a, b):
    breaker = b.breaker("b", failures=1, rest=600)
    for _ in range(2):
        await fail(breaker)
        assert await a.breaker("b").state() == "open"
        assert await a.breaker("b").delete()
        assert await breaker.state() == "closed"
        assert not stored(a)


@scenario
async def test_names_do_not_run_out(a):
    with patch.object(guards, "NAMES_MAX", 10):
        for name in map(str, range(30)):
            await a.limit(name, 5).take()
            await fail(a.breaker(name, failures=1))
            assert await a.limit(name).delete() and await a.breaker(name).delete()
    assert not stored(a)


@scenario
async def test_a_failed_delete_leaves_the_breaker_open(cluster, a, c):
    cut_off(cluster, c)
    await pause(3)
    breaker = c.breaker("b", failures=1, rest=600)
    await fail(breaker)
    with pytest.raises(quorate.Unavailable):
        await breaker.delete()
    with pytest.raises(quorate.BreakerOpen):
        await fail(c.breaker("b"))
    heal(cluster)
    await pause(40)  # longer than the default rest period
    assert await a.breaker("b").state() == "open"


@scenario
async def test_an_unwritten_failure_does_not_bring_a_deleted_breaker_back(a):
    breaker = a.breaker("b", failures=1)
    with suppress(OSError):
        async with breaker:
            raise OSError
    await breaker.delete()
    await pause(1)
    assert not stored(a)


@scenario
async def test_a_probe_that_fails_after_a_delete_does_not_open_the_breaker(a, b):
    breaker = b.breaker("b", failures=2, rest=2)
    for _ in range(2):
        await fail(breaker)
    await pause(3)
    with suppress(OSError):
        async with breaker:
            assert await a.breaker("b").delete()
            raise OSError
    await pause(0.5)
    assert [await one.state() for one in (a.breaker("b"), breaker)] == ["closed"] * 2


@scenario
async def test_callers_that_wait_are_served_after_a_delete(a, b):
    await a.limit("l", 10, per=600).take(10)
    waiting = asyncio.gather(*(host.limit("l", 10, per=600).take(3) for host in (a, b)))
    await pause(1)
    assert await a.limit("l").delete()
    await asyncio.wait_for(waiting, 5)
