"""A client follows the tells of its stopped host for a limited time."""

import asyncio
from types import SimpleNamespace

import pytest

import quorate
from quorate.hosts.client import passed_tells
from quorate.hosts.client.frames import PassedTell
from quorate.hosts.client.passed_tells import MISSING_S, PassedTells
from tests.async_tests import run_test


@pytest.mark.parametrize(
    ("error", "lasts_s", "ends_at_s", "is_lost"),
    [
        (quorate.NoQuorum("it failed"), 2 * MISSING_S, MISSING_S, True),
        (quorate.Forbidden("it failed"), 2 * MISSING_S, 0, True),
        (quorate.NoQuorum("it failed"), MISSING_S - 2, MISSING_S - 2, False),
    ],
    ids=["long outage", "permanent error", "short outage"],
)
async def test_a_tell_is_given_up_if_its_status_cannot_be_read(error, lasts_s, ends_at_s, is_lost):
    async def read(name, timeout_s, origin, numbers):
        if loop.time() < began + lasts_s:
            raise error
        return numbers, []

    loop = asyncio.get_running_loop()
    began = loop.time()
    ended = loop.create_future()
    link = SimpleNamespace(loop=loop, closed=False, spawn=loop.create_task, read=read)
    PassedTells(link).follow(PassedTell("a", 1), ended.set_result)
    why = await ended
    assert loop.time() - began == pytest.approx(ends_at_s, abs=1)
    assert "it failed" in why if is_lost else why == ""


def test_injected_bug_a_permanent_error_is_retried(monkeypatch):
    monkeypatch.setattr(passed_tells, "Unavailable", quorate.QuorateError)
    test = test_a_tell_is_given_up_if_its_status_cannot_be_read
    with pytest.raises(AssertionError):
        run_test(test, error=quorate.Forbidden("it failed"), lasts_s=9, ends_at_s=0, is_lost=True)
