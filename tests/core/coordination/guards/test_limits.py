"""Limits on three hosts, in virtual time."""

import asyncio
from bisect import bisect_left

import pytest

import quorate
from quorate.core.calls.retry_policy import after_failure
from quorate.core.coordination.guards import guards, local_quota
from tests.core.coordination.guards.hosts import cut_off, heal, now, scenario
from tests.core.coordination.guards.support import is_free
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


def most_within(times, seconds):
    times = sorted(times)
    return max(bisect_left(times, at + seconds) - n for n, at in enumerate(times))


async def greedy(limit, seconds):
    times, until = [], now() + seconds
    try:
        while True:
            await limit.take(timeout=max(0, until - now()))
            times.append(now())
    except quorate.Timeout:
        return times


@scenario
async def test_greedy_hosts_share_most_of_it_and_never_exceed_it(a, b, c):
    each = await asyncio.gather(*(greedy(h.limit("api", 300, per=3), 10) for h in (a, b, c)))
    times = [at for one in each for at in one]
    assert 280 <= most_within(times, 3) <= 300
    assert len(times) >= 0.8 * 100 * 10
    assert min(map(len, each)) > len(times) / 6


@scenario
async def test_a_cut_exceeds_nothing_and_the_majority_goes_on(cluster, a, b, c):
    work = asyncio.gather(*(greedy(h.limit("api", 60, per=4), 14) for h in (a, b, c)))
    await pause(0.05)
    cut_off(cluster, c)
    cut = now()
    with pytest.raises(quorate.NotCommitted):
        await c.limit("api").take(60, wait=False)
    await pause(cut + 8 - now())
    heal(cluster)
    on_a, on_b, on_c = await work
    assert most_within(on_a + on_b + on_c, 4) <= 60
    assert [at for at in on_c if cut + 0.5 < at < cut + 8] == []
    assert len([at for at in on_a + on_b if cut + 1 < at < cut + 8]) > 45
    assert on_c[-1] > cut + 8


@scenario
async def test_takes_cost_no_write_each_and_leave_only_the_options(a):
    before = a.runtime.group.machine.revision
    for _ in range(10_000):
        await a.limit("api", 1e6, per=5).take()
    assert a.runtime.group.machine.revision - before < 40
    await pause(7)
    assert len(await a.kv.namespace("quorate.limits").range()) == 1


@scenario
async def test_unused_quota_is_returned_and_excess_is_charged(a, b):
    async with a.limit("api", 100, per=10).take(90) as budget:
        await pause(1)
        assert not await is_free(b.limit("api"), 11)
        budget.used = 20
    async with b.limit("api").take(50, timeout=1) as budget:
        budget.used = 75
    await pause(1)
    assert [await is_free(a.limit("api"), amount) for amount in (6, 5, 0.1)] == [False, True, False]


@scenario
async def test_small_takers_starve_no_large_one(a, b, c):
    small = asyncio.gather(*(greedy(h.limit("api", 40, per=2), 6) for h in (a, b)))
    await pause(1)
    await c.limit("api").take(40, timeout=5)
    taken = now()
    assert all(abs(at - taken) > 2 for times in await small for at in times)


@scenario
async def test_a_cancelled_or_dead_waiter_takes_no_quota(cluster, a, b, c):
    await a.limit("api", 10).take(6)
    with pytest.raises(quorate.Timeout, match="5 was not free within 1 s"):
        await b.limit("api").take(5, timeout=1)
    dying = asyncio.ensure_future(c.limit("api").take(5))
    await pause(0.5)
    await cluster.kill(c)
    with pytest.raises(quorate.Stopped):
        await dying
    await a.limit("api").take(4, timeout=8)


@scenario
async def test_a_host_that_stops_hands_back_its_slice(a, b):
    async with b.limit("api", 100).take(100) as budget:
        budget.used = 1
    await b.stop()
    assert await is_free(a.limit("api"), 99)


@scenario
async def test_a_take_that_fails_because_its_host_stops_takes_nothing(cluster, a):
    refused = 0
    for delay_ms in (0, 1, 2, 4, 6, 8, 12, 16, 24, 32, 64):
        name, b = f"api{delay_ms}", cluster.hosts["b"]
        take = asyncio.ensure_future(b.limit(name, 1, per=600).take(wait=False))
        await pause(delay_ms / 1000)
        await cluster.stop_host("b")
        (error,) = await asyncio.gather(take, return_exceptions=True)
        await (await cluster.restart("b")).ready()
        refused += isinstance(error, quorate.Stopped)
        assert await is_free(a.limit(name, 1, per=600), 1) == (error is not None), delay_ms
    assert refused


@scenario
async def test_elections_do_not_keep_it_used_up(a):
    await a.limit("api", 1, per=3).take()
    second = asyncio.ensure_future(a.limit("api").take())
    for _ in range(5):
        await pause(1)
        await a.transfer_leadership()
    assert second.result() is None


class Caller(quorate.Agent):
    async def call(self, **options):
        await quorate.host_of(self).limit("api").take(**options)


@scenario
async def test_a_refusal_says_when_to_retry_and_is_no_attempt(a, b, c):
    b.agents.register(Caller)
    await b.agents.ready()
    caller = await a.agents.start(Caller, "one", hints={"host": "b"})
    for _ in range(2):
        await a.limit("api", 2, per=20).take()
        await pause(5)
    for options, kind in (({"wait": False}, quorate.Overloaded), ({"timeout": 1}, quorate.Timeout)):
        with pytest.raises(kind) as refused:
            await caller.call(**options)
        wait_s = refused.value.retry_after
        assert 10 < wait_s < 14
        assert after_failure(refused.value, 0, quorate.Retry(1)) == (0, wait_s)
    with pytest.raises(quorate.Overloaded) as refused:
        await c.limit("api").take(2, wait=False)
    assert refused.value.retry_after == pytest.approx(wait_s + 5, abs=0.5)
    await pause(wait_s)
    await caller.call(wait=False)


@scenario
async def test_a_timeout_for_want_of_a_majority_names_no_time(cluster, a, c):
    await a.limit("api", 10).take()
    cut_off(cluster, c)
    for timeout in (1, 30):
        with pytest.raises(quorate.Timeout) as refused:
            await c.limit("api").take(timeout=timeout)
        assert refused.value.retry_after is None


@scenario
async def test_slices_past_their_deadline_are_deleted_although_leaders_change(a):
    for _ in range(20):
        await a.limit("api", 100, per=2).take()
        await pause(1)
        await a.transfer_leadership()
    assert len(await a.kv.namespace("quorate.limits").range()) < 8


@scenario
async def test_the_cluster_keeps_the_options(a, b):
    with pytest.raises(quorate.UsageError, match="no amount yet"):
        await b.limit("api").take()
    await asyncio.gather(*(a.limit("api", 1, per=30).take(0.1, timeout=5) for _ in range(10)))
    await b.limit("api", 3).take(2, timeout=1)
    with pytest.raises(quorate.LimitExceeded, match="allows 3 in 30 s"):
        await a.limit("api", 1, per=30).take(4)


@scenario
async def test_mistakes_and_too_many_are_refused(a):
    for wrong in (0, -1, float("nan"), float("inf"), "5", True):
        for given in ({"amount": wrong}, {"per": wrong}):
            with pytest.raises(quorate.UsageError, match="must be a number from"):
                a.limit("api", **given)
    for name in ("", "a\0b", "x" * 301, 5):
        with pytest.raises(quorate.UsageError, match="name of a limit"):
            a.limit(name)
    async with a.limit("api", 1).take() as budget:
        with pytest.raises(quorate.UsageError, match="used must be a number"):
            budget.used = -1
    with pytest.raises(quorate.UsageError, match="taken already"):
        await budget
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(guards, "NAMES_MAX", 10)
        await asyncio.gather(*(a.limit(f"user/{n}", 1).take() for n in range(9)))
        with pytest.raises(quorate.Overloaded, match="already using 10 others"):
            await a.limit("more", 1).take()
        await pause(4)
        await a.limit("more", 1).take()
        patch.setattr(local_quota, "TAKERS_MAX", 1)
        takes = (a.limit("api").take(timeout=1) for _ in range(2))
        ends = await asyncio.gather(*takes, return_exceptions=True)
        assert list(map(type, ends)) == [quorate.Timeout, quorate.Overloaded]


class Fetcher(quorate.Agent):
    async def fetch(self):
        host = quorate.host_of(self)
        return host.id, await is_free(host.limit("site", 1), 1)


@scenario
async def test_an_agent_reaches_the_guards_of_its_present_host(a, b, c):
    for host in (b, c):
        host.agents.register(Fetcher)
        await host.agents.ready()
    fetcher = await a.agents.start(Fetcher, "one", hints={"host": "b"})
    assert list(await fetcher.fetch()) == ["b", True]
    await a.agents.move("one", "c")
    assert list(await fetcher.fetch()) == ["c", False]
    with pytest.raises(quorate.UsageError, match="running agent"):
        quorate.host_of(fetcher)


@scenario
async def test_a_short_period_delivers_most_of_its_rate_and_no_more(a, b, c):
    limits = [host.limit("api", 20, per=0.1) for host in (a, b, c)]
    each = await asyncio.gather(*(greedy(limit, 3) for limit in limits))
    times = [at for one in each for at in one]
    assert most_within(times, 0.1) <= 20
    assert len(times) >= 0.6 * 200 * 3
    assert min(map(len, each)) > len(times) / 6
