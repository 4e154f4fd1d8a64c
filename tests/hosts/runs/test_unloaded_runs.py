"""Unloading does not change a wait that is computed from the clock."""

import asyncio
import math
import time

import pytest

import quorate
from quorate.hosts.runs import steps
from tests.hosts.runs.children_support import HERE, family, run_scenario
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


async def now():
    return time.time()


async def sleep_until(due):
    await quorate.sleep(due - time.time())


async def receive_until(due):
    with pytest.raises(quorate.Timeout) as caught:
        await quorate.receive("paid", timeout=due - time.time())
    assert "within 0 s" not in str(caught.value) or due < HERE["began"]


async def waits_end_on_time(wait):
    async def body(agent, worker):
        began = HERE["began"] = await quorate.step("clock", now)

        async def task(seconds):
            await wait(began + seconds)
            return await quorate.step(f"after {seconds}", now) - began

        return await asyncio.gather(task(160), task(-5), task(80))

    async with family(body) as (_, _, run):
        await pause(50)
        assert run.status == "waiting"
        assert await run == pytest.approx([160, 0, 80], abs=1)
        assert run.describe()["warning"] is None


@pytest.mark.parametrize("wait", [sleep_until, receive_until])
def test_a_wait_until_a_time_ends_then(wait):
    run_scenario(waits_end_on_time(wait))


def test_refusing_a_time_that_has_passed_is_noticed(monkeypatch):
    monkeypatch.setattr(steps, "_check_wait", steps.check_seconds)
    with pytest.raises(AssertionError):
        run_scenario(waits_end_on_time(sleep_until))


@pytest.mark.parametrize("seconds", [math.nan, math.inf, "1", True])
def test_a_wait_still_needs_a_finite_number(seconds):
    async def scenario():
        async with family(lambda *_: quorate.sleep(seconds)) as (_, _, run):
            with pytest.raises(quorate.UsageError, match="number of seconds"):
                await run

    run_scenario(scenario())
