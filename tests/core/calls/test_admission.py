"""The admission rules of lines and links, without a cluster."""

import math

import pytest

from quorate.core.calls.admission import Admission, LineStatistics, Ticket
from quorate.core.calls.link_admission import MEMORY_S, LinkAdmission, LinkSpeed
from quorate.core.errors import Overloaded, Timeout


def ticket(came_at, timeout_s=5, source="work"):
    return Ticket(source, came_at, came_at + timeout_s)


@pytest.fixture
def line():
    return Admission("the line", LineStatistics())


@pytest.fixture
def overloaded(line):
    """A line that has been refusing waiting calls from 5 s to 6 s, and now refuses arrivals."""
    line.on_expired(ticket(0), 5)
    line.on_expired(ticket(1), 6)
    assert not line.on_arrival(ticket(6)) and line.on_arrival(ticket(6))
    return line


def test_a_call_starts_until_its_deadline_if_none_was_late(line):
    line.on_finish(ticket(0), 1, 4.5)
    assert line.on_start(ticket(0), 4.999) is None


def test_a_refusal_is_a_timeout_with_a_hint_and_is_counted(line):
    error = line.on_start(ticket(0), 5.1)
    assert isinstance(error, Overloaded) and isinstance(error, Timeout)
    assert (error.outcome, error.retry_after) == ("not_applied", 2.5)
    assert "the line is overloaded" in str(error)
    assert line.statistics.refused == 1


def test_the_excess_of_one_batch_keeps_no_arrival_out(line):
    for _ in range(1000):
        line.on_expired(ticket(0), 5)
    assert not any(line.on_arrival(ticket(6.5)) for _ in range(1000))


def test_arrivals_are_let_in_about_as_fast_as_calls_start(overloaded):
    for _ in range(21):
        assert overloaded.on_start(ticket(2), 6) is None
    assert sum(not overloaded.on_arrival(ticket(6)) for _ in range(100)) == 23


@pytest.mark.parametrize(
    "other", [ticket(6, source="other"), ticket(6, 60), ticket(6, math.inf), ticket(11.1)]
)
def test_other_sources_patient_calls_and_later_calls_are_let_in(overloaded, other):
    assert overloaded.on_arrival(other) is None


def test_an_empty_line_lets_everything_in_and_forgets_old_flows(overloaded):
    overloaded.on_empty(7)
    assert not any(overloaded.on_arrival(ticket(7)) for _ in range(100))
    overloaded.on_empty(12)
    assert not overloaded.late_flows


def test_the_margin_grows_with_late_calls_and_shrinks_with_quick_ones(line):
    for now in range(5, 12):
        line.on_finish(ticket(now - 5), now - 1, now)
    assert line.on_start(ticket(7), 11)
    for _ in range(50):
        line.on_finish(ticket(9), 11, 11.001)
    assert line.on_start(ticket(7), 11.1) is None


def test_one_stall_of_many_running_calls_causes_no_margin(line):
    for _ in range(100):
        line.on_finish(ticket(0), 2, 5)
    assert line.on_start(ticket(0.01), 5) is None


def measured(*samples_s):
    speed, now = LinkSpeed(), 10.0
    for took_s in samples_s:
        speed.observe(now, now + took_s, 1)
        now += took_s
    return speed, now


@pytest.mark.parametrize(("samples_s", "byte_s"), [((30,), 0), ((30, 1), 1), ((1, 30, 1), 1)])
def test_one_stall_does_not_change_the_speed_of_a_link(samples_s, byte_s):
    speed, now = measured(*samples_s)
    assert speed.byte_s(now) == pytest.approx(byte_s)


def test_an_old_speed_is_forgotten():
    speed, now = measured(0.1, 0.1, 0.1)
    assert speed.byte_s(now + MEMORY_S) > 0
    now += MEMORY_S + 1
    assert speed.byte_s(now) == 0
    speed.observe(now, now + 0.1, 1)
    assert speed.byte_s(now + 0.1) == 0


def test_only_the_flow_that_a_link_refuses_leaves_room_and_only_for_a_while():
    link = LinkAdmission("the link", LineStatistics())
    assert not link.check(0, "heavy", 4.5, 5)
    assert link.check(0, "heavy", 4.6, 5) and link.check(0, "heavy", 4.6, 5)
    assert link.check(0, "heavy", 2.6, 5)
    assert not link.check(0, "heavy", 2.4, 5)
    assert not link.check(0, "light", 4.5, 5)
    assert not link.check(1.1, "heavy", 4.4, 6.1)


def test_a_flow_that_a_link_refuses_once_need_not_leave_room():
    link = LinkAdmission("the link", LineStatistics())
    assert link.check(0, "light", 4.6, 5)
    assert not link.check(0.5, "light", 4.1, 5.5)


def test_an_impatient_caller_keeps_no_other_call_off_a_link():
    link = LinkAdmission("the link", LineStatistics())
    assert link.check(0, "calls", 4, 0.1) and link.check(0, "calls", 4, 0.1)
    assert not link.check(0, "calls", 4.5, 5)


def test_the_margin_of_slow_calls_does_not_refuse_a_call_that_has_not_waited(line):
    for now in range(60, 100, 4):
        line.on_finish(ticket(now - 60, 60), now - 4, now)
    assert line.on_start(ticket(45, 60), 100)
    assert line.on_start(ticket(100), 100) is None


@pytest.mark.parametrize(
    ("now", "left_s", "starts"), [(6, 1.2, False), (8, 1.2, True), (8, 0.9, False)]
)
def test_a_pipeline_demands_time_to_spare_only_soon_after_a_late_call(now, left_s, starts):
    line = Admission("the line", LineStatistics(), is_pipelined=True)
    line.on_finish(ticket(0), 3.75, 4.75)
    assert (line.on_start(ticket(now + left_s - 5), now) is None) == starts
