"""The shared retry policy, without a cluster."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

import quorate
from quorate.core.calls.retry import Retry, backoff_s
from quorate.core.calls.retry_policy import RETRY_AFTER_MIN_S, after_failure
from quorate.hosts.agents.model.durable_message import retry_fields
from quorate.hosts.agents.reminders.retries import stored_retry

pytestmark = pytest.mark.slow

RETRY = Retry(3, delay=1, delay_max=60)
OPEN = quorate.BreakerOpen("open", retry_after=7)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (ValueError("x"), (2, 2)),
        (quorate.Overloaded("the queue is full"), (2, 2)),
        (quorate.OutcomeUnknown("lost", request_id="r"), (2, 2)),
        (quorate.OutcomeUnknown("lost"), (2, None)),
        (quorate.LimitExceeded("too large"), (2, None)),
        (quorate.CircularAsk("both asked at once"), (2, 2)),
        (asyncio.CancelledError("of a task that it awaited"), (2, 2)),
        (OPEN, (1, 7)),
        (quorate.BreakerOpen("probing"), (1, RETRY_AFTER_MIN_S)),
        (ExceptionGroup("all wait", [OPEN, quorate.BreakerOpen("open", retry_after=9)]), (1, 9)),
        (ExceptionGroup("one fails", [OPEN, ValueError()]), (2, 2)),
        (ExceptionGroup("one is permanent", [ValueError(), quorate.UsageError()]), (2, None)),
    ],
)
def test_the_error_decides_the_attempt_count_and_the_next_delay(error, expected):
    assert after_failure(error, 1, RETRY) == expected


def test_the_last_attempt_is_not_retried_but_still_waits_for_a_breaker():
    assert after_failure(ValueError(), 2, RETRY) == (3, None)
    assert after_failure(OPEN, 2, RETRY) == (2, 7)


def test_a_long_delay_is_not_cut_to_the_default_limit():
    assert after_failure(ValueError(), 1, Retry(3, delay=300)).wait_s == 300
    assert after_failure(ValueError(), 1, Retry(3, delay=300, delay_max=10)).wait_s == 10


def test_only_the_listed_class_is_retried():
    retry = Retry(3, delay=1, on=OSError)
    assert after_failure(ConnectionError(), 0, retry) == (1, 1)
    assert after_failure(ValueError(), 0, retry) == (1, None)


@pytest.mark.parametrize("on", [(OSError, KeyError), OSError | KeyError, (OSError, (KeyError,))])
def test_several_classes_can_be_listed_and_stored(on):
    retry = Retry(3, delay=1, on=on)
    assert repr(retry).endswith("on=OSError | KeyError)")
    for error, wait_s in ((ConnectionError(), 1), (KeyError(), 1), (ValueError(), None)):
        for policy in (retry, stored_retry(*retry_fields(retry), error)):
            assert after_failure(error, 0, policy).wait_s == wait_s


@pytest.mark.parametrize("on", [None, [OSError], "OSError", OSError(), int])
def test_anything_else_is_refused_at_once(on):
    with pytest.raises(quorate.UsageError, match="exception class"):
        Retry(3, on=on)


@given(st.integers(1, 10**6), st.floats(0, 1e6), st.floats(0, 1e6), st.floats(0, 1))
def test_backoff_grows_to_its_limit_and_jitter_takes_at_most_half(failures, first, most, jitter):
    full = backoff_s(failures, first, most)
    assert min(first, most) <= full <= backoff_s(failures + 1, first, most) <= most
    assert full / 2 <= backoff_s(failures, first, most, jitter) <= full
