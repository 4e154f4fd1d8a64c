"""An event ID is one event, whatever the level of each append."""

import asyncio
from itertools import product

import pytest

import quorate
from quorate.consistency.events.event import Event, Keys, to_row
from quorate.consistency.events.reader import EventIdIndex, RecentIds
from tests.consistency.events.support import values
from tests.consistency.store.sides import isolate, pass_time, rejoin, running
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

LEVELS = ("strong", "eventual")


def count(state, event):
    return state + 1


async def paged(log):
    """Read one event at a time, continuing from the version of what was shown."""
    events = []
    while page := await log.read(after=log.version_of(events), limit=1):
        events += page
    return events


async def follow(log, into):
    async for event in log.watch(0):
        into.append(event.value)


@pytest.mark.parametrize(("size", "replicas"), [(1, 3), (3, 3), (5, 2)])
async def test_a_second_append_at_any_level_repeats_the_first(size, replicas):
    async with running(size, replicas=replicas) as (_, stores):
        for one, other, host in product(LEVELS, LEVELS, sorted({"a", max(stores)})):
            name = f"{one} {other} {host}"
            await stores["a"].events(name).append(1, event_id="x", consistency=one)
            await pass_time(0.3)
            log = stores[host].events(name)
            again = await log.append(2, event_id="x", consistency=other)
            assert (again.repeated, again.event.value) == (True, 1)
            await pass_time(0.3)
            assert values(await log.read()) == values(await paged(log)) == [1]
            strong = [1] if "strong" in (one, other) else []
            assert values(await log.read(level="linearizable")) == strong


async def appended_apart(size, options):
    async with running(size, **options) as (cluster, stores):
        cases = list(product(LEVELS, (True, False)))
        followed = {(host, case): [] for host in stores for case in cases}
        for case in cases:
            await stores["a"].events(str(case)).append("start")
        await isolate(cluster, "a")
        watchers = [host for host in stores if size == 3 or host != "a"]
        tasks = [
            asyncio.create_task(follow(stores[host].events(str(case)), followed[host, case]))
            for host, case in product(watchers, cases)
        ]
        try:
            for level, minority_first in cases:
                sides = [("a", "eventual"), ("b", level)]
                for host, consistency in sides if minority_first else reversed(sides):
                    log = stores[host].events(str((level, minority_first)), snapshot_every=1)
                    await log.append("paid", event_id="x", consistency=consistency)
                    await log.append(host)
                    await pass_time(0.1)
                log = stores["b"].events(log.name, snapshot_every=1)
                await log.rebuild(count, 0, name="count", fold_version=1)
            await rejoin(cluster)
            for host, case in product(stores, cases):
                log, wanted = stores[host].events(str(case)), ["a", "b", "paid", "start"]
                assert sorted(values(await log.read())) == wanted
                assert sorted(values(await paged(log))) == wanted
                assert await log.rebuild(count, 0, name="count", fold_version=1) == 4
                if host in watchers:
                    assert sorted(followed[host, case]) == wanted
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize(("size", "options"), [(3, {}), (3, {"resolver": "siblings"}), (5, {})])
def test_appends_on_both_sides_of_a_partition_are_seen_once(size, options):
    run_scenario(appended_apart(size, options))


def test_a_reader_that_ignores_the_index_is_caught(monkeypatch):
    async def always(*args):
        return True

    monkeypatch.setattr(EventIdIndex, "is_first", always)
    with pytest.raises(AssertionError):
        run_scenario(appended_apart(3, {}))


def test_an_event_that_arrives_before_its_index_entry_is_shown_once():
    shown, event = RecentIds(), Event("log", "1.01", 1, 1, "a", 1, 5, None, None, "x", {})
    assert [shown.admit(event), shown.admit(event._replace(strand="2.01"))] == [True, False]


async def test_copies_that_an_earlier_release_stored_are_seen_once():
    async with running(1) as (_, stores):
        store, keys = stores["a"], Keys("old")
        for stamp, strand in enumerate(("1.a", "2.b"), 1):
            event = Event("old", strand, 1, stamp, "a", 1, strand, None, None, "x", {})
            await store.g_set(keys.strands).add(strand)
            await store.put(keys.event_id("x"), [strand, 1])
            await store.put(keys.event(strand, 1), to_row(event))
        log = store.events("old")
        assert (await log.append(0, event_id="x", consistency="strong")).repeated
        assert values(await log.read()) == ["2.b"]


async def test_a_retry_with_an_expected_version_is_repeated_and_joins_the_session():
    async with running(1) as (cluster, stores):
        log, session = stores["a"].events("log"), cluster.hosts["a"].session()
        how = {"consistency": "strong", "event_id": "x", "expected_version": 0}
        first = await log.append(1, **how)
        assert (await log.append(1, session=session, **how)).repeated
        assert session.past.strong >= first.index


class Ledger(quorate.Agent):
    async def add(self, name, levels):
        log = self.state.events(name)
        return [(await log.append(1, event_id="x", consistency=one)).repeated for one in levels]

    async def read(self, name):
        return values(await self.state.events(name).read())


async def test_the_log_of_an_agent_has_an_id_once_within_and_across_turns():
    async with running(1) as (cluster, _):
        ledger = await cluster.hosts["a"].agents.start(Ledger, "ledger")
        for one, other in product(LEVELS, LEVELS):
            together, apart = f"{one} and {other}", f"{one} then {other}"
            assert await ledger.add(together, [one, other]) == [False, True]
            assert await ledger.add(apart, [one]) == [False]
            assert await ledger.add(apart, [other]) == [True]
            assert await ledger.read(together) == await ledger.read(apart) == [1]
