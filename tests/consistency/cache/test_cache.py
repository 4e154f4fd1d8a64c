"""One computation per key in the cluster, and no stale value after an invalidation."""

import asyncio
from dataclasses import dataclass

import pytest

from quorate.consistency.cache.records import ComputationFailed
from quorate.core.errors import ConfigError, LimitExceeded, Timeout, Unavailable, UsageError
from tests.consistency.cache.support import CacheHosts, Work, begin, run_with_caches

pytestmark = pytest.mark.runner(run=run_with_caches)


async def test_hundred_callers_on_three_hosts_share_one_computation(cluster: CacheHosts, /) -> None:
    caches, work = cluster.open(), Work({"eur": 7}).hold()
    calls = [begin(caches[n % 3].get_or_compute("k", work)) for n in range(100)]
    await cluster.settle()
    assert (work.runs, work.running) == (1, 1)
    work.gate.set()
    assert await asyncio.gather(*calls) == [{"eur": 7}] * 100
    assert work.runs == 1
    assert [await cache.get("k") for cache in caches] == [{"eur": 7}] * 3
    waited = sum(int(str(cache.statistics()["waited_total"])) for cache in caches)
    computed = sum(int(str(cache.statistics()["computed_total"])) for cache in caches)
    assert (waited, computed) == (99, 1)


async def test_a_value_that_was_handed_out_can_be_changed_without_harm(
    cluster: CacheHosts, /
) -> None:
    a, b, _ = cluster.open()
    first = await a.get_or_compute("k", Work({"list": [1]}))
    first["list"].append(2)
    assert await a.get("k") == {"list": [1]}
    assert await b.get("k") == {"list": [1]}


@dataclass
class Price:
    cents: int


def load_price() -> Price:
    return Price(450)


async def test_a_miss_returns_what_a_hit_returns(cluster: CacheHosts, /) -> None:
    a, b, _ = cluster.open()
    cases = [
        (load_price, Price(450)),
        (lambda: [load_price()], [{"cents": 450}]),
        (lambda: {"pair": (1, bytearray(1))}, {"pair": (1, bytes(1))}),
    ]
    for key, (function, expected) in enumerate(cases):
        values = [await cache.get_or_compute(str(key), function) for cache in (a, a, b)]
        assert [*map(repr, values)] == [repr(expected)] * 3


async def test_a_cached_value_that_no_longer_fits_is_computed_again(cluster: CacheHosts, /) -> None:
    a, b, _ = cluster.open()
    await a.get_or_compute("k", lambda: {"euros": 4})
    assert await b.get_or_compute("k", load_price) == Price(450)
    assert await a.get("k") == {"cents": 450}


async def test_a_computation_may_take_a_minute_also_after_a_takeover(
    cluster: CacheHosts, /
) -> None:
    async def slowly(value):
        return await asyncio.sleep(59, value)  # tidy-ok: virtual time

    a, b, _ = cluster.open()
    first = begin(a.get_or_compute("k", lambda: slowly("first")))
    await asyncio.sleep(1)  # tidy-ok: virtual time
    second = begin(b.get_or_compute("k", lambda: slowly("second")))
    await asyncio.sleep(30)  # tidy-ok: virtual time
    first.cancel()
    assert await second == await a.get("k") == "second"
    with pytest.raises(Timeout):
        await a.get_or_compute("endless", asyncio.Event().wait)


async def test_a_plain_function_will_do(cluster: CacheHosts, /) -> None:
    a, _, _ = cluster.open()
    assert await a.get_or_compute("k", lambda: 42) == 42


async def test_after_invalidate_returned_no_host_serves_the_old_value(
    cluster: CacheHosts, /
) -> None:
    a, b, c = cluster.open()
    await a.get_or_compute("k", Work("old"))
    assert await b.get("k") == "old"
    await c.invalidate("k")
    assert await a.get("k", "nothing") == "nothing"
    assert await b.get_or_compute("k", Work("new")) == "new"
    assert await a.get("k") == "new"


async def test_a_computation_that_began_before_an_invalidation_is_not_kept(
    cluster: CacheHosts, /
) -> None:
    """The original caller also began earlier, and gets the computed value. Later callers do not."""
    a, b, _ = cluster.open()
    old = Work("old").hold()
    first = begin(a.get_or_compute("k", old))
    await old.began.wait()
    await b.invalidate("k")
    later = begin(a.get_or_compute("k", Work("new")))
    assert await later == "new"
    old.gate.set()
    assert await first == "old"
    await cluster.settle()
    assert await b.get("k") == "new"
    assert a.statistics()["not_kept_total"] == 1


async def test_a_waiter_computes_the_value_itself_after_an_invalidation(
    cluster: CacheHosts, /
) -> None:
    a, b, c = cluster.open()
    old, new = Work("old").hold(), Work("new")
    begin_old = begin(a.get_or_compute("k", old))
    await old.began.wait()
    waiting = begin(b.get_or_compute("k", new))
    await cluster.settle()
    await c.invalidate("k")
    assert await waiting == "new"
    old.gate.set()
    await begin_old


async def test_a_local_read_elsewhere_may_be_old_until_the_write_is_applied_there(
    cluster: CacheHosts, /
) -> None:
    a, b, c = cluster.open(level="local")
    await a.get_or_compute("k", Work("old"))
    await cluster.settle()
    assert await c.get("k") == "old"
    cluster.mini.cut("c")
    await b.invalidate("k")
    assert await b.get("k", "nothing") == "nothing", "at once where it was invalidated"
    assert await c.get("k") == "old", "cut off, it says local and means it"
    with pytest.raises(Unavailable):
        await c.get("k", level="linearizable", timeout=1)
    cluster.mini.heal("c")
    assert await c.get("k", "nothing") == "nothing"


async def test_a_caller_that_is_cancelled_hands_over(cluster: CacheHosts, /) -> None:
    a, b, _ = cluster.open()
    first, second = Work("never").hold(), Work("second")
    one = begin(a.get_or_compute("k", first))
    await first.began.wait()
    here, there = Work("here"), begin(b.get_or_compute("k", second))
    same_host = begin(a.get_or_compute("k", here))
    await cluster.settle()
    assert second.runs + here.runs == 0
    one.cancel()
    assert await there == await same_host
    assert (first.cancelled, second.runs + here.runs) == (1, 1)


async def test_a_caller_out_of_time_hands_over_too(cluster: CacheHosts, /) -> None:
    a, b, _ = cluster.open()
    slow = Work("never").hold()
    with pytest.raises(Timeout):
        await a.get_or_compute("k", slow, timeout=1.0)
    assert slow.cancelled == 1
    assert await b.get_or_compute("k", Work("b"), timeout=1.0) == "b"


async def test_a_host_that_is_cut_off_is_replaced_and_two_never_compute_at_once(
    cluster: CacheHosts, /
) -> None:
    cluster.mini.lead("b")
    a, b, _ = cluster.open(lease_s=2.0)
    work = Work("first", "second").hold()
    begin(a.get_or_compute("k", work, timeout=20)).add_done_callback(_retrieve)
    await work.began.wait()
    waiting = begin(b.get_or_compute("k", work, timeout=20))
    await cluster.settle()
    cluster.mini.cut("a")
    await cluster.mini.pass_time(4.0)
    assert (work.runs, work.cancelled, work.most_running) == (2, 1, 1)
    work.gate.set()
    assert await waiting == "second"
    cluster.mini.heal("a")
    await cluster.mini.pass_time(1.0)


def _retrieve(task: asyncio.Task[object]) -> None:
    if not task.cancelled():
        task.exception()


async def test_a_failure_reaches_everybody_who_waits_and_is_not_kept(
    cluster: CacheHosts, /
) -> None:
    a, b, c = cluster.open()
    work = Work("good").hold()
    work.error = KeyError("no price")
    mine = begin(a.get_or_compute("k", work))
    await work.began.wait()
    others = [begin(cache.get_or_compute("k", Work("x"))) for cache in (a, b, c)]
    await cluster.settle()
    work.gate.set()
    with pytest.raises(KeyError):
        await mine
    for other in others:
        with pytest.raises(ComputationFailed, match="no price") as raised:
            await other
        assert raised.value.kind == "KeyError"
    assert await b.get_or_compute("k", Work("now")) == "now"


async def test_a_failure_is_kept_when_asked(cluster: CacheHosts, /) -> None:
    a, b, _ = cluster.open()
    work = Work()
    work.error = ValueError("broken")
    with pytest.raises(ValueError, match="broken"):
        await a.get_or_compute("k", work, error_ttl=5.0)
    untouched = Work()
    with pytest.raises(ComputationFailed, match="broken"):
        await b.get_or_compute("k", untouched)
    assert untouched.runs == 0
    assert await b.get("k", "none") == "none"
    await cluster.mini.pass_time(6.0)
    assert await b.get_or_compute("k", Work("good")) == "good"


async def test_a_value_depends_on_keys(cluster: CacheHosts, /) -> None:
    a, b, _ = cluster.open()
    kv = cluster.mini.hosts["c"].kv
    await kv.put("rate", 1)
    needs = ["rate", ("other", "key")]
    assert await a.get_or_compute("k", Work("one"), depends_on=needs) == "one"
    assert await b.get_or_compute("k", Work("no"), depends_on=needs) == "one"
    await kv.put("rate", 2)
    assert await b.get("k", "gone") == "gone"
    assert await b.get_or_compute("k", Work("two"), depends_on=needs) == "two"
    await kv.namespace("other").put("key", 1)
    assert await a.get("k", "gone") == "gone"
    await kv.delete("rate")
    assert b.statistics()["outdated_total"]


async def test_a_value_whose_dependency_changed_during_its_computation_is_not_cached(
    cluster: CacheHosts, /
) -> None:
    a, b, _ = cluster.open()
    kv = cluster.mini.hosts["c"].kv
    work = Work("from rate 1").hold()
    call = begin(a.get_or_compute("k", work, depends_on=["rate"]))
    await work.began.wait()
    await kv.put("rate", 2)
    work.gate.set()
    await call
    await cluster.settle()
    assert await b.get("k", "none") == "none"
    assert await b.get_or_compute("k", Work("2"), depends_on=["rate"], timeout=1) == "2"


async def test_a_store_key_this_host_saw_change_is_not_served_from_before(
    cluster: CacheHosts, /
) -> None:
    class Carts:
        name = "carts"

        def __init__(self) -> None:
            self.versions: dict[int, int] = {1: 5}

        def versions_seen(self, key: str) -> dict[int, int]:
            return self.versions if key == "ann" else {}

    a, b, _ = cluster.open()
    at_a, at_b = Carts(), Carts()
    await a.get_or_compute("total", Work(3), depends_on=[(at_a, "ann")])
    assert await b.get_or_compute("total", Work(9), depends_on=[(at_b, "ann")]) == 3
    at_b.versions = {1: 5, 2: 1}
    assert await b.get_or_compute("total", Work(4), depends_on=[(at_b, "ann")]) == 4
    assert await a.get_or_compute("total", Work(9), depends_on=[(at_a, "ann")]) == 4, (
        "a host that is behind may serve what is newer"
    )


async def test_a_stale_value_is_served_while_one_computation_replaces_it(
    cluster: CacheHosts, /
) -> None:
    a, b, c = cluster.open(ttl=10.0, stale=30.0)
    await a.get_or_compute("k", Work("old"))
    await cluster.mini.pass_time(11)
    new = Work("new").hold()
    for cache in (a, b, c, b):
        assert await cache.get_or_compute("k", new) == "old"
        await cluster.settle()
    assert new.runs == 1
    assert await a.get("k", "none") == "none", "get serves nothing past its life"
    new.gate.set()
    await cluster.settle()
    assert await c.get_or_compute("k", new) == "new"
    await b.invalidate("k")
    assert await c.get("k", "none") == "none"


async def test_an_invalidated_value_is_not_served_as_stale(cluster: CacheHosts, /) -> None:
    a, b, _ = cluster.open(ttl=10.0, stale=30.0)
    await a.get_or_compute("k", Work("old"))
    await cluster.mini.pass_time(11)
    await a.invalidate("k")
    assert await b.get_or_compute("k", Work("new")) == "new"


async def test_clear_invalidates_everything(cluster: CacheHosts, /) -> None:
    a, b, _ = cluster.open()
    for n in range(5):
        await a.get_or_compute(f"k{n}", Work(n))
    await b.clear()
    assert [await a.get(f"k{n}") for n in range(5)] == [None] * 5


async def test_wrong_words_are_refused_and_nothing_runs(cluster: CacheHosts, /) -> None:
    a, _, _ = cluster.open()
    work = Work()
    for wrong in ({"ttl": 0}, {"depends_on": "rate"}, {"depends_on": [7]}, {"timeout": -1}):
        with pytest.raises(UsageError):
            await a.get_or_compute("k", work, **wrong)  # type: ignore[arg-type]
    with pytest.raises(LimitExceeded):
        await a.get_or_compute("k" * 500, work)
    assert work.runs == 0
    with pytest.raises(UsageError):
        await a.get_or_compute("k", lambda: object())
    small = cluster.caches["a"].open("small", value_bytes_max=10)
    with pytest.raises(LimitExceeded):
        await small.get_or_compute("k", lambda: "x" * 20)
    for options in ({"ttl": -1}, {"jitter_ratio": 1.0}, {"entries": 3}, {"level": "strong"}):
        with pytest.raises(ConfigError):
            cluster.caches["a"].open("other", **options)
    with pytest.raises(ConfigError):
        cluster.caches["a"].open("prices", ttl=1.0)
    assert cluster.caches["a"].open("prices") is a


async def test_options_may_come_after_the_first_use(cluster: CacheHosts, /) -> None:
    """A caller that only invalidates does not need to know them."""

    a, b = cluster.caches["a"], cluster.caches["b"]
    early = a.open("late")
    await early.invalidate("k")
    late = a.open("late", ttl=5.0, entries_max=1, jitter_ratio=0.0)
    assert late is early
    await late.get_or_compute("k", Work("one"))
    await late.get_or_compute("l", Work("two"))
    await cluster.settle()
    assert await b.open("late").get("k", "evicted") == "evicted"
    await cluster.mini.pass_time(5.1)
    assert await late.get("l", "old") == "old"
    with pytest.raises(ConfigError):
        a.open("late", ttl=6.0)
