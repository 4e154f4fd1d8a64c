"""`Followed.changed`, `Followed.age` and health checks, with default settings in virtual time."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.core.coordination import mirror
from quorate.core.coordination.name_keeper import NameKeeper
from tests.core.coordination.test_discovery import binding, on_three, outage
from tests.hosts.runs.hosts import pause


@on_three
async def test_no_task_misses_a_change_while_it_is_busy(cluster, a, b, c):
    config, applied = await b.kv.follow("config/"), {}

    async def apply(busy_s):
        while True:
            value = config.get("config/n")
            await pause(busy_s)
            applied[busy_s] = value
            await config.changed()

    tasks = [asyncio.ensure_future(apply(busy_s)) for busy_s in (0, 0.3, 5)]
    for number in range(5):
        await a.kv.put("config/n", number)
        await pause(0.1)
    await pause(11)
    assert applied == {0: 4, 0.3: 4, 5: 4}
    config.close()
    errors = await asyncio.gather(*tasks, return_exceptions=True)
    assert [type(error) for error in errors] == [quorate.Stopped] * 3


@on_three
async def test_changed_waits_for_a_change_under_its_prefix(cluster, a, b, c):
    config = await b.kv.follow("config/")
    await a.kv.put("config/n", 1)
    await pause(1)
    await a.kv.put("other", 1)
    with pytest.raises(quorate.Timeout):  # it has not read the earlier values
        await config.changed(timeout=20)
    await a.kv.delete("config/n")
    await asyncio.ensure_future(config.changed(timeout=1))
    with pytest.raises(quorate.Timeout):
        await asyncio.ensure_future(config.changed(timeout=1))


@on_three
async def test_the_age_grows_only_during_an_outage(cluster, a, b, c):
    config = await a.kv.follow("config/")
    for second in range(30):
        await pause(1)
        assert config.age < 3
        if second > 15:
            await b.kv.put("other", second)
    down = asyncio.ensure_future(outage(cluster, "bc", 30))
    await pause(25)
    assert 25 <= config.age < 28
    await down
    await pause(10)
    assert config.age < 3


@on_three
async def test_the_copies_of_a_host_share_their_reads(cluster, a, b, c):
    copies, reads = [await a.registry.follow("svc/")], []
    for number in range(20):
        copies.append(await a.kv.follow(f"config/{number}"))
        await pause(number % 2 * 0.3)
    read_page = a.kv._page
    a.kv._page = lambda *args: reads.append(1) or read_page(*args)
    copies.pop(0).close()
    for _ in range(20):
        await pause(1)
        assert max(copy.age for copy in copies) < 3
    assert 9 <= len(reads) <= 11


@on_three
async def test_a_name_is_listed_only_while_its_check_passes(cluster, a, b, c):
    state = {"do": lambda: False}

    async def check():
        result = state["do"]()
        return await result if asyncio.iscoroutine(result) else result

    with pytest.raises(quorate.Timeout, match="health check of the name 'svc' returned False"):
        await a.registry.keep_registered("svc", "a:1", check=check, timeout=3)
    assert await binding(b) is None
    state["do"] = lambda: None
    first = await a.registry.keep_registered("svc", "a:1", check=check)
    await a.registry.update_meta("svc", "warm")
    await pause(60)
    assert (await binding(b)).epoch == first.epoch
    for fail in (lambda: False, lambda: 1 / 0, lambda: pause(1000)):
        state["do"] = fail
        await pause(7)
        assert await binding(b) is None
        state["do"] = lambda: True
        await pause(7)
        again = await binding(b)
        assert (again.value, again.meta) == ("a:1", "warm")
        assert again.epoch > first.epoch
    state["do"] = lambda: False
    await pause(2)
    await a.registry.unregister("svc")
    state["do"] = lambda: True
    await pause(5)
    assert await binding(b) is None


@on_three
async def test_the_thresholds_of_a_check_count_its_results_in_a_row(cluster, a, b, c):
    results = iter("+-++" + "--+--+" + "---" + "+-+-" + "++" + "+")
    listed = []

    async def check():
        listed.append("L" if await binding(b) else ".")  # after all earlier results
        if result := next(results, None):
            return result == "+"
        with suppress(asyncio.CancelledError):  # it hangs, as a thread does
            await pause(1000)
        return await pause(10)

    thresholds = {"failure_threshold": 3, "success_threshold": 2}
    await a.registry.keep_registered("svc", "a:1", check=check, **thresholds)
    await pause(17 + 5 + 1)  # the last check hangs, and has failed twice
    assert "".join(listed) == "...." + "LLLLLL" + "LLL" + "...." + ".." + "LL"
    assert await binding(b) is not None
    await pause(2)
    assert await binding(b) is None
    with pytest.raises(quorate.Timeout, match="passed only 4 of 9 times"):
        await a.registry.keep_registered("slow", 1, check=object, success_threshold=9, timeout=3.5)
    for wrong in ({"failure_threshold": 0, "check": check}, {"success_threshold": 2}):
        with pytest.raises(quorate.UsageError, match="threshold"):
            await a.registry.keep_registered("other", "a:1", **wrong)


async def never(*_):
    pass


@pytest.mark.parametrize(
    ("test", "bug"),
    [
        (test_no_task_misses_a_change_while_it_is_busy, (mirror, "reader", lambda: mirror)),
        (test_the_age_grows_only_during_an_outage, (mirror._Keeper, "confirm", never)),
        (test_a_name_is_listed_only_while_its_check_passes, (NameKeeper, "_run_checks", never)),
    ],
    ids=["one position for all readers", "never confirmed", "never checked"],
)
def test_an_injected_bug_is_caught(monkeypatch, test, bug):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        test()
