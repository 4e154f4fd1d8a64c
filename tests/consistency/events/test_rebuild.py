"""A rebuilt state is what folding everything would give, with snapshots or without."""

import os
from contextlib import aclosing
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.consistency.events import fold_runner
from quorate.consistency.events import snapshot_policy as folds_module
from quorate.consistency.events.event import STRONG, Event, Keys
from quorate.consistency.events.snapshot_policy import (
    SLOTS,
    Snapshot,
    Target,
    from_row,
    next_due,
    slot_for,
    to_row,
    usable,
)
from quorate.core.errors import Unreadable, UsageError
from quorate.core.machine import commands
from tests.async_tests import run_test
from tests.consistency.events.support import EMPTY, LogHosts, run_with_logs, total, values

pytestmark = pytest.mark.runner(run=run_with_logs)

NAMED = {"name": "fold", "fold_version": 1}
SOAK = bool(os.environ.get("QUORATE_SOAK"))


def folded(log: Any) -> int:
    return int(str(log.statistics()["folded_total"]))


async def test_any_version_can_be_rebuilt(cluster: LogHosts, /) -> None:
    a, b, _ = cluster.open(consistency="strong", snapshot_every=10)
    for number in range(1, 48):
        await a.append(number)
    await cluster.settle()
    for at in (47, 1, 13, 40, 0, 30):
        state = await b.rebuild(total, EMPTY, at=at, **NAMED)
        assert state["order"] == list(range(1, at + 1)), at
    assert (await b.rebuild(total, EMPTY, **NAMED))["sum"] == sum(range(1, 48))


async def test_a_second_rebuild_reads_only_what_is_new(cluster: LogHosts, /) -> None:
    a, b, _ = cluster.open(snapshot_every=10)
    for number in range(95):
        await a.append(number)
    await a.rebuild(total, EMPTY, **NAMED)
    assert folded(a) == 95
    for number in range(95, 100):
        await a.append(number)
    assert (await a.rebuild(total, EMPTY, **NAMED))["order"] == list(range(100))
    assert folded(a) == 100
    assert (await b.rebuild(total, EMPTY, **NAMED))["order"] == list(range(100))
    assert folded(b) == 5, "another host uses the snapshot too"


async def test_an_unreadable_event_is_skipped_reported_and_not_snapshotted(
    cluster: LogHosts, /
) -> None:
    a, b, _ = cluster.open(consistency="strong", snapshot_every=10)
    for number in range(1, 31):
        await a.append(number)
    await cluster.settle()
    port = cluster.ports["b"]
    key = Keys(a.name).event(STRONG, 5)
    row = port.group.machine.kv_get(key, "e:orders")
    assert row is not None
    later = row.value.replace(b"\x05\xf6\xf6\xf6", b"\xd9\xea\x60\x01\xf6\xf6\xf6")
    await port.group.propose(commands.put(key, later, 0, "e:orders"), 100, None)
    rest = [number for number in range(1, 31) if number != 5]
    assert (await b.rebuild(total, EMPTY, **NAMED))["order"] == rest
    assert "event 5 of strand 'strong' is unreadable" in port.problems[0]
    assert port.snapshot_keys == [], "a later version will read it"
    events = await b.read(from_=4, to=6)
    assert [event.number for event in events] == [4, 5, 6]
    assert isinstance(events[1].value, Unreadable)
    seen: list[int] = []
    async with aclosing(b.watch(from_=1)) as watch:
        async for event in watch:
            seen.append(event.number)
            if event.number == 30:
                break
    assert seen == list(range(1, 31))


async def test_a_late_event_is_folded_in_its_place(cluster: LogHosts, /) -> None:
    a, _, c = cluster.open(snapshot_every=5)
    for number in range(10):
        cluster.pass_ms(10)
        await a.append(number)
    cluster.cut("c")
    await c.append(1000)
    for number in range(10, 30):
        cluster.pass_ms(10)
        await a.append(number)
    before = await a.rebuild(total, EMPTY, **NAMED)
    assert before["order"] == list(range(30))
    cluster.heal()
    after = await a.rebuild(total, EMPTY, **NAMED)
    assert after["order"] == [*range(10), 1000, *range(10, 30)]
    stamp = (await a.read())[-1].stamp
    assert (await a.rebuild(total, EMPTY, at=stamp, **NAMED))["order"] == after["order"]


@pytest.mark.parametrize("options", [{}, {"name": "sum"}])
async def test_a_fold_without_a_name_and_a_version_has_no_snapshots(
    cluster: LogHosts, /, options: dict[str, Any]
) -> None:
    prices = {"tea": 2}

    def spend(state: int, event: Event) -> int:
        return state + prices[event.value]

    a, _, _ = cluster.open(snapshot_every=5)
    for _ in range(20):
        await a.append("tea")
    assert await a.rebuild(spend, 0, **options) == 40
    prices["tea"] = 3
    assert await a.rebuild(spend, 0, **options) == 60
    assert cluster.ports["a"].snapshot_keys == []


@pytest.mark.parametrize("name", [None, ""])
async def test_a_fold_version_without_a_name_is_refused(cluster: LogHosts, /, name: Any) -> None:
    with pytest.raises(UsageError, match="fold_version=0 needs name="):
        await cluster.open()[0].rebuild(total, EMPTY, name=name, fold_version=0)


async def test_a_changed_fold_is_not_fed_an_old_state(cluster: LogHosts, /) -> None:
    def first(state: Any, event: Event) -> Any:
        return state + event.value

    def second(state: Any, event: Event) -> Any:
        return state + 10 * event.value

    a, _, _ = cluster.open(snapshot_every=5)
    for _ in range(20):
        await a.append(1)
    assert await a.rebuild(first, 0, name="sum", fold_version=0) == 20
    assert await a.rebuild(second, 0, name="sum", fold_version=1) == 200
    assert await a.rebuild(second, 0, name="tens", fold_version=0) == 200
    assert await a.rebuild(first, 100, name="sum", fold_version=0) == 120
    assert folded(a) == 80
    assert await a.rebuild(first, 0, name="sum", fold_version=0) == 20
    assert folded(a) == 80, "its own one is used"


async def test_strong_and_all_are_two_views_of_one_fold(cluster: LogHosts, /) -> None:
    a, _, _ = cluster.open(snapshot_every=2)
    for number in range(10):
        await a.append(number, consistency="strong" if number % 2 else "eventual")
    assert (await a.rebuild(total, EMPTY, **NAMED))["order"] == list(range(10))
    strong = await a.rebuild(total, EMPTY, level="linearizable", **NAMED)
    assert strong["order"] == [1, 3, 5, 7, 9]


async def test_broken_snapshots_cost_time_and_nothing_else(cluster: LogHosts, /) -> None:
    a, _, _ = cluster.open(snapshot_every=5)
    for number in range(20):
        await a.append(number)
    await a.rebuild(total, EMPTY, **NAMED)
    assert cluster.ports["a"].snapshot_keys
    for port in cluster.ports.values():
        port.break_snapshots()
    assert (await a.rebuild(total, EMPTY, **NAMED))["order"] == list(range(20))


async def test_a_state_that_cannot_be_stored_is_recomputed(cluster: LogHosts, /) -> None:
    def collect(state: Any, event: Event) -> Any:
        return {*(state or ()), event.value}

    a, _, _ = cluster.open(snapshot_every=5)
    for number in range(20):
        await a.append(number)
    assert await a.rebuild(collect, **NAMED) == set(range(20))
    assert await a.rebuild(collect, **NAMED) == set(range(20))
    assert int(str(a.statistics()["snapshots_not_kept_total"])) > 0


async def test_a_fold_may_change_the_state_it_is_given(cluster: LogHosts, /) -> None:
    def append(state: list[Any], event: Event) -> list[Any]:
        state.append(event.value)
        return state

    a, _, _ = cluster.open(snapshot_every=3)
    start: list[Any] = []
    for number in range(10):
        await a.append(number)
    assert await a.rebuild(append, start, **NAMED) == list(range(10))
    assert start == []
    assert await a.rebuild(append, start, **NAMED) == list(range(10))


# --- pure components ------------------------------------------------------------------------------


def snapshot(events: int, stamp: int = 100) -> Snapshot:
    return Snapshot({"s": events}, (stamp, "s", events), b"\xf6")


def test_a_snapshot_is_usable_only_if_nothing_comes_before_its_end() -> None:
    kept = snapshot(10, stamp=100)
    assert usable(kept, Target(), {"s": (101, "s", 11)})
    assert not usable(kept, Target(), {"s": (101, "s", 11), "t": (99, "t", 1)})
    assert not usable(kept, Target(stamp=99), {})
    assert usable(kept, Target(stamp=100), {})
    assert not usable(kept, Target(version={"s": 9}), {})
    assert usable(kept, Target(version={"s": 10}), {})


def test_rows_come_back_and_nonsense_is_none() -> None:
    kept = snapshot(7)
    assert from_row(to_row(kept)) == kept
    rows: list[Any] = [
        None,
        7,
        [],
        [1, [], [], b""],
        [2, ["s", 1], [1, "s", 1], b"x"],
        [1, ["s"], 0, 0],
    ]
    for row in rows:
        assert from_row(row) is None


def test_slots_keep_the_newest_and_a_spread_of_older_ones() -> None:
    kept: list[Snapshot | None] = [None] * SLOTS
    for events in range(100, 20_001, 100):
        kept[slot_for(kept, events)] = snapshot(events)
    counts = sorted(one.events for one in kept if one is not None)
    assert counts[-1] == 20_000
    assert counts[0] <= 10_000, "something older is left for when a late event comes"


def test_a_long_fold_is_not_spent_on_snapshots() -> None:
    due = 0
    for _ in range(40):
        due = next_due(due, 100)
    assert due > 100_000


@settings(max_examples=1000 if SOAK else 40, deadline=None, derandomize=not SOAK)
@given(
    st.lists(
        st.tuples(st.sampled_from("abc"), st.sampled_from(("append", "cut", "heal", "rebuild"))),
        max_size=60,
    )
)
def test_whatever_happens_a_rebuild_is_a_fold_of_what_is_read(steps: list[tuple[str, str]]) -> None:
    async def scenario(cluster: LogHosts) -> None:
        logs = dict(zip("abc", cluster.open(snapshot_every=3), strict=True))
        for number, (host, step) in enumerate(steps):
            cluster.pass_ms(1)
            if step == "append":
                await logs[host].append(number)
            elif step == "cut":
                cluster.cut(host)
            elif step == "heal":
                cluster.heal()
            rebuilt = await logs[host].rebuild(total, EMPTY, **NAMED)
            assert rebuilt["order"] == values(await logs[host].read())
        cluster.heal()
        orders = [values(await log.read()) for log in logs.values()]
        assert orders[0] == orders[1] == orders[2]
        assert len(orders[0]) == sum(step == "append" for _, step in steps)

    run_with_logs(scenario)


# --- injected bugs --------------------------------------------------------------------------------


def any_snapshot_will_do(patch: pytest.MonkeyPatch) -> None:
    def use(kept: Any, target: Any, following: Any) -> bool:
        return True

    patch.setattr(folds_module, "usable", use)


def one_name_for_all_folds(patch: pytest.MonkeyPatch) -> None:
    def same(*_: Any, **__: Any) -> str:
        return "fold"

    patch.setattr(fold_runner.snapshot_policy, "fold_id", same)


MUTANTS = [
    (any_snapshot_will_do, test_a_late_event_is_folded_in_its_place),
    (any_snapshot_will_do, test_any_version_can_be_rebuilt),
    (one_name_for_all_folds, test_a_changed_fold_is_not_fed_an_old_state),
    (one_name_for_all_folds, test_strong_and_all_are_two_views_of_one_fold),
]


@pytest.mark.parametrize(
    ("plant", "scenario"), MUTANTS, ids=[f"{p.__name__}-{s.__name__[5:25]}" for p, s in MUTANTS]
)
def test_an_injected_bug_fails_its_scenario(
    plant: Any, scenario: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)
    with pytest.raises(AssertionError):
        run_test(scenario)
