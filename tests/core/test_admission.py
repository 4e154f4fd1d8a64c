"""The admission rule and its estimate, without a cluster."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.core.admission import (
    RESERVE_MAX_S,
    SUSTAINED_REFUSALS,
    Admission,
    LineStatistics,
    ServiceTime,
)


def measured(*took_s):
    service, now = ServiceTime(), 10.0
    for one in took_s:
        service.observe(now, now + one, 1)
        now += one
    return service, now


def test_the_service_time_is_unknown_until_there_are_three_samples():
    service, now = measured(1, 1)
    assert service.unit_s(now) == 0
    service.observe(now, now + 1, 1)
    assert service.unit_s(now + 1) == pytest.approx(1)


def test_a_young_estimate_is_optimistic():
    young, now = measured(*[0.1] * 3)
    assert 0.05 < young.unit_s(now) < 0.06
    settled, now = measured(*[0.1] * 17)
    assert settled.unit_s(now) == pytest.approx(0.1)


def test_one_stall_does_not_change_the_service_time():
    service, now = measured(1, 30, 1)
    assert service.unit_s(now) == pytest.approx(1)


def test_an_old_service_time_is_forgotten():
    service, now = measured(0.1, 0.1, 0.1)
    assert service.unit_s(now + 2) == 0
    service.observe(now + 2, now + 2.1, 1)
    assert service.unit_s(now + 2.1) == 0


def test_work_that_need_not_wait_is_admitted_whatever_it_costs():
    assert Admission("x", LineStatistics()).check(0, None, 0, 60, 1) is None


def test_a_refusal_has_a_hint_and_is_counted():
    statistics = LineStatistics()
    admission = Admission("the line", statistics)
    assert admission.check(0, None, 4.8, 0.1, 5) is None
    error = admission.check(0, None, 4.9, 0.2, 5)
    assert (error.outcome, error.retry_after) == ("not_applied", pytest.approx(2.55))
    assert "the line is overloaded" in str(error)
    assert (statistics.refused, statistics.calls) == (1, 1)


def test_only_the_flow_that_is_refused_leaves_a_reserve_and_only_for_a_while():
    admission = Admission("x", LineStatistics())
    for _ in range(50):
        assert admission.check(0, "heavy", 6, 0, 5)
    assert admission.check(0, "heavy", 5.1 - RESERVE_MAX_S, 0, 5)
    assert not admission.check(0, "heavy", 4.9 - RESERVE_MAX_S, 0, 5)
    assert not admission.check(0, "light", 4.9, 0, 5)
    assert not admission.check(1.1, "heavy", 4.9, 0, 6.1)


def test_an_impatient_caller_causes_no_long_reserve():
    admission = Admission("x", LineStatistics())
    for _ in range(1000):
        assert admission.check(0, None, 4, 0, 0.1)
    assert not admission.check(0, None, 4.9, 0, 5)


deadlines = st.floats(0.1, 10) | st.just(math.inf)


@given(st.lists(st.tuples(st.floats(0.01, 2), deadlines), max_size=30))
def test_a_review_under_sustained_overload_keeps_exactly_the_work_that_ends_in_time(line):
    items = [(at, None, cost_s, deadline) for at, (cost_s, deadline) in enumerate(line)]
    admission = Admission("x", LineStatistics())
    for _ in range(SUSTAINED_REFUSALS):
        assert admission.check(0, None, 1, 0, 0)
    refused = {at for at, _ in admission.review(0, items, is_proven=False)}
    free_at = 0
    for at, (cost_s, deadline) in enumerate(line):
        assert (at in refused) == (free_at + cost_s > deadline)
        free_at += 0 if at in refused else cost_s
