"""Breakers on three hosts, in virtual time."""

import asyncio

import pytest

import quorate
from quorate.core.coordination.guards.circuit import Circuit
from tests.core.coordination.guards.hosts import cut_off, heal, scenario
from tests.hosts.runs.hosts import pause

DOWN = OSError("no route")


async def call(breaker, error=None, seconds=0.0):
    """Whether it was let through."""
    try:
        async with breaker:
            await pause(seconds)
            if error:
                raise error
    except quorate.BreakerOpen:
        return False
    except type(error or DOWN):
        pass
    return True


@scenario
async def test_failures_in_a_row_on_any_hosts_spare_all(a, b, c):
    for host, error in ((a, DOWN), (b, DOWN), (c, None), (a, DOWN), (b, DOWN), (a, DOWN)):
        assert await call(host.breaker("api", failures=3, rest=7), error)
        await pause(0.2)
    assert not await call(c.breaker("api"))
    with pytest.raises(quorate.BreakerOpen, match="OSError: no route") as refused:
        await c.breaker("api").__aenter__()
    assert 6 < refused.value.retry_after <= 7.001
    await b.breaker("api").reset()
    assert await a.breaker("api").state() == "closed"


@scenario
async def test_failures_at_the_same_moment_all_count(a, b, c):
    breakers = [host.breaker("api", failures=10) for host in (a, b, c)]
    await asyncio.gather(*(call(one, DOWN) for one in breakers * 3))
    await pause(0.5)
    assert [await call(breakers[0], DOWN) for _ in range(2)] == [True, False]


@scenario
async def test_one_caller_probes(a, b, c):
    breakers = [host.breaker("api", failures=1, rest=2) for host in (a, b, c)]
    await call(breakers[0], DOWN)
    for error, state in ((DOWN, "open"), (None, "closed")):
        await pause(2.5)
        assert await breakers[1].state() == "half_open"
        assert sum(await asyncio.gather(*(call(one, error, 0.5) for one in breakers * 5))) == 1
        await pause(0.2)
        assert [await one.state() for one in breakers] == [state] * 3


@scenario
async def test_a_probe_that_never_ends_blocks_one_rest(a, b):
    await call(a.breaker("api", failures=1, rest=2), DOWN)
    await pause(2.5)
    await a.breaker("api").__aenter__()
    await pause(1)
    assert not await call(b.breaker("api"))
    await pause(1.5)
    assert await call(b.breaker("api"))


@scenario
async def test_a_host_that_is_cut_off_goes_by_what_it_sees(cluster, a, c):
    cut_off(cluster, c)
    breaker = c.breaker("api", failures=2, rest=1)
    assert [await call(breaker, DOWN) for _ in range(3)] == [True, True, False]
    await pause(1.1)
    assert [await call(breaker, error) for error in (None, DOWN, DOWN, None)] == [1, 1, 1, 0]
    await pause(7)
    heal(cluster)
    await pause(4)
    assert [await host.breaker("api").state() for host in (a, c)] == ["closed"] * 2


@scenario
async def test_a_call_that_does_not_fail_writes_nothing(a):
    breaker = a.breaker("api", failures=1, on=(OSError, quorate.Unavailable))
    await call(breaker)
    await pause(0.5)
    before = a.runtime.group.machine.revision
    for error in (None, KeyError(), asyncio.CancelledError(), quorate.BreakerOpen("another")):
        await call(breaker, error)
    await pause(0.5)
    assert (await breaker.state(), a.runtime.group.machine.revision) == ("closed", before)


@scenario
async def test_a_call_from_before_the_breaker_opened_is_ignored(a):
    breaker = a.breaker("api", failures=1, rest=1)
    slow = asyncio.ensure_future(call(breaker, DOWN, 3))
    await call(breaker, DOWN, 0.1)
    await pause(1.5)
    assert [await call(breaker), await slow, await call(breaker)] == [True] * 3


@scenario
async def test_mistakes_are_refused(a):
    for wrong in ({"failures": 0}, {"failures": 1.5}, {"rest": 0}, {"rest": "1"}, {"on": int}):
        with pytest.raises(quorate.UsageError, match=next(iter(wrong))):
            a.breaker("api", **wrong)
    await a.kv.namespace("quorate.breakers").put("api\0state", [2])
    with pytest.raises(quorate.Unreadable, match="later release"):
        await a.breaker("api").state()


@pytest.mark.parametrize(
    ("skipped", "test"),
    [
        ("_write", test_failures_in_a_row_on_any_hosts_spare_all),
        ("_may_probe", test_one_caller_probes),
    ],
    ids=["nobody-is-told", "every-host-probes"],
)
def test_the_mutant_is_found(skipped, test, monkeypatch):
    async def done(*_):
        return True

    monkeypatch.setattr(Circuit, skipped, done)
    with pytest.raises(AssertionError):
        test()


@scenario
async def test_callers_come_back_soon_during_a_probe(a, b, c):
    assert await call(a.breaker("api", failures=1, rest=20), DOWN)
    await pause(21)
    probe = asyncio.ensure_future(call(a.breaker("api"), DOWN, seconds=2))
    for wait_s, (low, high) in ((1, (0.5, 1.1)), (2, (18, 20.1))):
        await pause(wait_s)
        for host in (a, b):
            with pytest.raises(quorate.BreakerOpen) as refused:
                await host.breaker("api").__aenter__()
            assert low <= refused.value.retry_after <= high
    assert await probe
