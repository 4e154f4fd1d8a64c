"""When cron lines and intervals are due."""

from contextlib import suppress
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

import quorate
from quorate.hosts.runs.cron import next_due_ms
from tests.amounts import amount

pytestmark = pytest.mark.slow

CHANGES = [
    ("Europe/Berlin", "2027-03-28T01:00Z"),
    ("Europe/Berlin", "2027-10-31T01:00Z"),
    ("America/New_York", "2027-03-14T07:00Z"),
    ("America/New_York", "2027-11-07T06:00Z"),
    ("Australia/Lord_Howe", "2027-04-03T15:00Z"),  # by half an hour
    ("Australia/Lord_Howe", "2027-10-02T15:30Z"),
    ("America/Santiago", "2024-04-07T03:00Z"),  # at midnight
    ("America/Santiago", "2024-09-08T04:00Z"),
    ("Antarctica/Troll", "2027-03-28T01:00Z"),  # by two hours
    ("Antarctica/Troll", "2027-10-31T01:00Z"),
]
MINUTE = timedelta(minutes=1)


def cron_fields(size):
    """(a field, the values that it names)"""
    steps, values = st.integers(1, size - 1), st.integers(0, 3) | st.integers(0, size - 1)
    return (
        st.just(("*", range(size)))
        | steps.map(lambda n: (f"*/{n}", range(0, size, n)))
        | steps.map(lambda n: (f"0-{size - 1}/{n}", range(0, size, n)))
        | values.map(lambda n: (str(n), [n]))
    )


def due_by_the_manual(minutes, hours, zone, start_s, stop_s):
    """Watch the local clock minute by minute."""
    latest = datetime.fromtimestamp(start_s, zone).replace(tzinfo=None)
    for at_s in range(start_s + 60, stop_s, 60):
        local = datetime.fromtimestamp(at_s, zone).replace(tzinfo=None)
        reached = [latest + MINUTE * (n + 1) for n in range((local - latest) // MINUTE)]
        latest = max(latest, local)
        times = [local] if len(hours) == 24 else reached
        if any(one.minute in minutes and one.hour in hours for one in times):
            yield at_s


@settings(max_examples=amount(30, soak=100))
@given(st.sampled_from(CHANGES), cron_fields(60), cron_fields(24), st.integers(0, 8 * 3600))
@example(CHANGES[0], ("0", [0]), ("*/2", range(0, 24, 2)), 0)
@example(CHANGES[1], ("0", [0]), ("*/2", range(0, 24, 2)), 0)
@example(CHANGES[0], ("*/20", [0, 20, 40]), ("2", [2]), 0)
@example(CHANGES[1], ("*/20", [0, 20, 40]), ("2", [2]), 0)
@example(CHANGES[1], ("*/20", [0, 20, 40]), ("*", range(24)), 0)
def test_steps_follow_the_manual_at_a_daylight_saving_change(change, minutes, hours, later_s):
    tz, change_s = change[0], int(datetime.fromisoformat(change[1]).timestamp())
    start_s, stop_s = change_s - 4 * 3600, change_s + 26 * 3600
    now_s, line = start_s + later_s, f"{minutes[0]} {hours[0]} * * *"
    for due_s in due_by_the_manual(minutes[1], hours[1], ZoneInfo(tz), start_s, stop_s):
        if due_s > now_s:
            assert next_due_ms(line, tz, due_ms=0, now_ms=now_s * 1000) == due_s * 1000
            now_s = due_s
    assert next_due_ms(line, tz, due_ms=0, now_ms=now_s * 1000) >= stop_s * 1000


@pytest.mark.parametrize(
    ("line", "now", "due"),
    [
        ("0 7 * * *", "2027-03-27T07:00+01:00", "2027-03-28T07:00+02:00"),
        ("30 2 * * *", "2027-03-27T02:30+01:00", "2027-03-28T03:00+02:00"),
        ("30 2 * * *", "2027-10-31T02:30+02:00", "2027-11-01T02:30+01:00"),
        ("30 2 * * *", "2027-10-31T02:10+01:00", "2027-11-01T02:30+01:00"),
        ("0 * * * *", "2027-10-31T02:00+02:00", "2027-10-31T02:00+01:00"),
        ("30 0 7 * * *", "2027-03-27T07:00:30+01:00", "2027-03-28T07:00:30+02:00"),
        ("0 0 29 2 *", "2027-01-01T00:00+01:00", "2028-02-29T00:00+01:00"),
    ],
)
def test_cron_lines_follow_the_clocks_of_their_zone(line, now, due):
    now_ms, due_ms = (int(datetime.fromisoformat(one).timestamp() * 1000) for one in (now, due))
    assert next_due_ms(line, "Europe/Berlin", due_ms=0, now_ms=now_ms) == due_ms


@pytest.mark.parametrize(
    ("every", "tz", "text"),
    [
        ("daily", "UTC", "a cron expression has minute"),
        ("0 7 * * * 2030", "UTC", "with six fields, the first is the second"),
        ("0 0 30 2 *", "UTC", "bad day"),
        ("@reboot", "UTC", "the nicknames are @hourly"),
        ("0 22-2 * * *", "UTC", "a range must ascend"),
        (0.01, "UTC", "from one second"),
        (float("nan"), "UTC", "from one second"),
        (None, "UTC", "seconds or a cron expression"),
        (5, "Europe", "is not a time zone"),
        (5, "../Berlin", "is not a time zone"),
    ],
)
def test_an_invalid_calendar_time_is_refused(every, tz, text):
    with pytest.raises(quorate.UsageError, match=text):
        next_due_ms(every, tz, due_ms=0, now_ms=0)


@given(st.lists(st.just("*") | st.text("0123*/,-L#²", max_size=4), min_size=5, max_size=6))
def test_any_line_is_due_later_or_refused(fields):
    with suppress(quorate.UsageError):
        assert next_due_ms(" ".join(fields), "Asia/Kolkata", due_ms=0, now_ms=10**12) > 10**12


@pytest.mark.parametrize(
    ("line", "numeric"),
    [
        ("@hourly", "0 * * * *"),
        (" @Daily ", "0 0 * * *"),
        ("@weekly", "0 0 * * 0"),
        ("@annually", "0 0 1 1 *"),
        ("0 9 * * SAT-SUN", "0 9 * * 0,6"),
        ("0 9 * * tue,5-0", "0 9 * * 0,2,5,6"),
        ("0 0 9 * * mon-sun/3", "0 9 * * 0,1,4"),
        ("0 9 * * sun-sun", "0 9 * * 0"),
    ],
)
def test_nicknames_and_ranges_to_sunday_have_their_usual_times(line, numeric):
    for now_ms in range(0, 8 * 86_400_000, 86_400_000):
        due = [next_due_ms(every, "UTC", due_ms=0, now_ms=now_ms) for every in (line, numeric)]
        assert due[0] == due[1]
