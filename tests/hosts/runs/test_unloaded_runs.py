"""Unloading changes neither a wait that is computed from the clock, nor a cluster lock."""

import asyncio
import math
import time

import pytest

import quorate
from quorate.hosts.runs import steps
from quorate.hosts.runs.replay.body import Body
from tests.hosts.runs.children_support import EVENTS, HERE, ended, family, note, run_scenario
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


async def claim_excludes_other_runs(claim):
    async def body(agent, worker, name="first"):
        async with claim(quorate.host_of(agent)):
            await quorate.step("begin", note, f"{name} begins")
            await quorate.sleep(80)
            await quorate.step("end", note, f"{name} ends")

    async with family(body) as (_, host, first):
        await pause(1)
        second = await host.runs.start(host.agents.get("parent").play("second"))
        await asyncio.gather(first, second)
        assert EVENTS == ["first begins", "first ends", "second begins", "second ends"]
        return first.describe()["warning"]


def lock(host):
    return host.lock("database", timeout=3600)


def leadership(host):
    return host.election("database").campaign()


@pytest.mark.parametrize("claim", [lock, leadership])
def test_a_run_with_a_claim_stays_in_memory_and_is_warned_once(claim, caplog):
    async def scenario():
        warning = await claim_excludes_other_runs(claim)
        assert "'database'" in warning
        assert "key=" in warning

    run_scenario(scenario())
    assert sum("run 'p': its body takes" in text for text in caplog.messages) == 1


def test_unloading_a_run_with_a_lock_is_noticed(monkeypatch):
    monkeypatch.setattr(Body, "_on_claim", lambda self, claim: None)
    with pytest.raises(AssertionError):
        run_scenario(claim_excludes_other_runs(lock))


def test_a_lock_inside_a_step_neither_warns_nor_keeps_its_run_in_memory():
    async def locked():
        async with lock(HERE["host"]):
            pass

    async def body(agent, worker):
        await quorate.step("locked", locked)
        await quorate.sleep(100)

    async def scenario():
        async with family(body) as (_, _, run):
            await pause(50)
            assert run.status == "waiting"
            assert await ended(run) == "done"
            assert run.describe()["warning"] is None

    run_scenario(scenario())
