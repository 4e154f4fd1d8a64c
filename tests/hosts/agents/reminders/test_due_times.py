"""When a reminder is due, in specific cases and over many periods."""

from typing import Any

import pytest

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.machine.records import Reminder
from quorate.hosts.agents.reminders import due_times, retries
from quorate.hosts.agents.reminders.due_queue import DueQueue

NOW_MS = 1_700_000_000_000


def plan(**given: Any) -> due_times.Plan:
    return due_times.plan(NOW_MS, **{"after": None, "at": None, "every": None, **given})


def test_once_and_again_and_at_a_time() -> None:
    assert plan(after=2.5) == (NOW_MS + 2500, 0)
    assert plan(every=60) == (NOW_MS + 60_000, 60_000)
    assert plan(after=1, every=60) == (NOW_MS + 1000, 60_000)
    assert plan(at=1_700_000_100.5, every=0.25) == (1_700_000_100_500, 250)
    assert plan(at=5) == (5000, 0)  # long ago: due at once


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"after": 1, "at": 2},
        {"after": "1"},
        {"after": "soon"},
        {"after": True},
        {"every": 0.01},
        {"every": float("nan")},
        {"after": float("inf")},
        {"at": 1e30},
    ],
)
def test_invalid_reminder_options_are_refused(given: dict[str, Any]) -> None:
    with pytest.raises(UsageError):
        plan(**given)


def test_ids_and_data_are_checked() -> None:
    assert due_times.check_id("tick/7") == "tick/7"
    for bad in ("", 7, None, "\ud800", b"x"):
        with pytest.raises(UsageError):
            due_times.check_id(bad)
    with pytest.raises(LimitExceeded, match="257 bytes; the limit is 256"):
        due_times.check_id("i" * 257)
    assert due_times.encode_data("x", None) == b""
    with pytest.raises(UsageError, match="cannot be encoded"):
        due_times.encode_data("x", object())
    with pytest.raises(LimitExceeded, match="the limit is 16384"):
        due_times.encode_data("x", "y" * 20_000)


def test_a_reminder_fires_once_for_all_missed_times_and_keeps_its_period() -> None:
    hourly = Reminder("tick", NOW_MS, 3_600_000, b"")
    assert due_times.after_firing(hourly, NOW_MS) == (NOW_MS + 3_600_000, 0)
    assert due_times.after_firing(hourly, NOW_MS + 3_599_999) == (NOW_MS + 3_600_000, 0)
    assert due_times.after_firing(hourly, NOW_MS + 3_600_000) == (NOW_MS + 7_200_000, 1)
    assert due_times.after_firing(hourly, NOW_MS + 10 * 3_600_000 + 5) == (
        NOW_MS + 11 * 3_600_000,
        10,
    )
    assert due_times.after_firing(Reminder("once", NOW_MS, 0, b""), NOW_MS + 5) == (0, 0)


def test_the_next_time_is_always_later_than_now_and_on_the_beat() -> None:
    for period in (1, 7, 250, 60_000):
        for late in range(0, 3 * period, max(1, period // 7)):
            found = due_times.after_firing(Reminder("x", NOW_MS, period, b""), NOW_MS + late)
            assert found.due_ms > NOW_MS + late
            assert found.due_ms - (NOW_MS + late) <= period
            assert (found.due_ms - NOW_MS) % period == 0
            assert found.missed == (found.due_ms - NOW_MS) // period - 1


def test_a_reminder_that_each_activation_sets_again_keeps_its_period() -> None:
    there = Reminder("tick", NOW_MS + 10, 60_000, b"d")
    assert due_times.stands_already(there, due_times.Plan(NOW_MS + 60_000, 60_000), b"d", at=False)
    assert not due_times.stands_already(
        there, due_times.Plan(NOW_MS + 60_000, 60_000), b"e", at=False
    )
    assert not due_times.stands_already(
        there, due_times.Plan(NOW_MS + 5_000, 5_000), b"d", at=False
    )
    assert due_times.stands_already(
        there, due_times.Plan(NOW_MS + 10 - 600_000, 60_000), b"d", at=True
    )
    assert not due_times.stands_already(there, due_times.Plan(NOW_MS + 1011, 60_000), b"d", at=True)
    assert due_times.stands_already(there, due_times.Plan(NOW_MS + 200, 60_000), b"d", at=True)
    once = Reminder("once", NOW_MS + 10, 0, b"d")
    assert not due_times.stands_already(once, due_times.Plan(NOW_MS + 10, 0), b"d", at=True)


def test_gaps_grow_and_stay_bounded() -> None:
    waits = [retries.undelivered_ms(n) for n in (1, 2, 6, 7, 1000)]
    assert waits == [100, 200, 3200, 5000, 5000]


def test_a_piece_is_handed_out_once_at_a_time_and_the_earliest_first() -> None:
    schedule = DueQueue()
    schedule.set("x", {"late": 30, "soon": 10})
    schedule.add("y", "mid", 20)
    assert schedule.next_at_ms() == 10 and len(schedule) == 3
    soon, mid = schedule.take(20, 9)
    assert (soon.key, mid.key) == ("soon", "mid")
    assert schedule.take(25, 9) == [] and schedule.next_at_ms() == 30
    schedule.again(mid, 25)
    assert [e.key for e in schedule.take(30, 1)] == ["mid"]
    assert [e.key for e in schedule.take(30, 9)] == ["late"]


def test_a_replaced_delivery_ignores_the_outcome_of_its_old_attempt() -> None:
    schedule = DueQueue()
    schedule.set("x", {"tick": 10})
    (old,) = schedule.take(10, 9)
    schedule.set("x", {"tick": 10})  # the same: it is being tried
    assert schedule.take(50, 9) == [] and schedule.has(old)
    schedule.set("x", {"tick": 40})
    assert not schedule.has(old)
    schedule.again(old, 0)
    assert schedule.next_at_ms() == 40
    (new,) = schedule.take(40, 9)
    schedule.drop("x")
    schedule.again(new, 0)
    assert schedule.next_at_ms() is None and "x" not in schedule and len(schedule) == 0


def test_a_removed_delivery_leaves_nothing_in_the_heap() -> None:
    schedule = DueQueue()
    for round_ in range(1000):
        schedule.set("x", {"tick": 1_000_000 + round_})
    assert len(schedule._heap) < 200  # pyright: ignore[reportPrivateUsage]
    schedule.set("x", {})
    assert schedule.next_at_ms() is None
