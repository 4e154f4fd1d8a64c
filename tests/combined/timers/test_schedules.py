"""Schedules while wall clocks are wrong, and after they are corrected."""

from contextlib import asynccontextmanager
from itertools import pairwise

import pytest

import quorate
from quorate.hosts.runs import cron, schedule_times
from quorate.hosts.runs.schedule_times import Now, ScheduleRow
from tests.combined.timers.hosts import DAY_S, FAULTS, SkewedCluster
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

EVERY_TWO_SECONDS = "*/2 * * * * *"
HOUR_MS = 3_600_000


@asynccontextmanager
async def ticking(hosts, **schedules):
    """Yield the cluster, and the true times of each schedule's runs."""
    ticks = {name: [] for name in schedules}

    class Ticker(quorate.Agent):
        @quorate.durable
        async def tick(self, name):
            ticks[name].append(cluster.true_time())

    async with SkewedCluster.local(hosts, **FAST) as cluster:
        await cluster.register(Ticker)
        host = cluster.hosts["a"]
        ticker = await host.agents.start(Ticker, "one")
        for name, every in schedules.items():
            await host.runs.schedule(name, ticker.tick(name), every=every, tz="Europe/Berlin")
        yield cluster, ticks


def gaps(times):
    return [later - earlier for earlier, later in pairwise(times)]


async def scenario(name):
    hosts, fault = FAULTS[name]
    async with ticking(hosts, interval=2, cron=EVERY_TWO_SECONDS) as (cluster, ticks):
        await pause(5)
        await fault(cluster, 7)
        await pause(9)
        for schedule in await cluster.hosts["a"].runs.schedules():
            assert -0.5 < schedule.next - cluster.true_time() <= 2.5
        for times in ticks.values():
            assert 8 <= len(times) <= 12
            assert gaps(times)[-2:] == pytest.approx([2, 2], abs=0.5)
            assert max(gaps([*times, cluster.true_time()])) < 6
        if "ahead" in name or "behind" in name:
            assert gaps(ticks["interval"]) == pytest.approx([2] * 9, abs=0.5)


@pytest.mark.parametrize("name", FAULTS)
def test_schedules_continue_without_silence_or_a_burst(name):
    run_scenario(scenario(name))


def test_a_schedule_that_is_never_corrected_is_caught(monkeypatch):
    monkeypatch.setattr(schedule_times, "TOLERANCE_MS", 1 << 40)
    with pytest.raises(AssertionError):
        run_scenario(scenario("only host ahead"))


@pytest.mark.parametrize(
    ("hosts", "who", "by_s", "early"),
    [(3, "leader", DAY_S, 0), (1, "all", -40 * DAY_S, 0), (1, "all", DAY_S, 1)],
)
async def test_a_calendar_time_runs_when_it_really_comes(hosts, who, by_s, early):
    async with ticking(hosts, minutely="* * * * *") as (cluster, ticks):
        await pause(65 - cluster.true_time() % 60)
        ticks["minutely"].clear()
        await cluster.skew(who, by_s)
        await pause(3)
        await cluster.skew(who, 0)
        await pause(3)
        assert len(ticks["minutely"]) == early
        await pause(51)
        assert [at % 60 < 1 for at in ticks["minutely"][early:]] == [True]


async def test_a_small_step_back_does_not_repeat_a_time():
    async with ticking(1, minutely="* * * * *") as (cluster, ticks):
        await pause(63 - cluster.true_time() % 60)
        await cluster.skew("all", -10)
        await pause(15)
        assert len(ticks["minutely"]) == 1


def test_a_time_that_passed_while_the_clock_was_behind_is_made_up():
    def at(hours, offset_hours=0):
        return Now((1000 + hours) * HOUR_MS, (1000 + hours + offset_hours) * HOUR_MS)

    row = schedule_times.first(ScheduleRow("one", "tick", b"", "0 18 * * *", "UTC", True), at(0))
    assert row.calendar_ms == at(2).wall_ms
    behind = schedule_times.corrected(row, at(1, -100))
    assert schedule_times.corrected(behind, at(3)) == row


@pytest.mark.parametrize("every", [3600, "0 * * * *"])
def test_a_time_that_an_earlier_release_planned_far_ahead_is_corrected(every):
    row = ScheduleRow("one", "tick", b"", every, "UTC", True, due_ms=9000 * HOUR_MS)
    assert schedule_times.corrected(row, Now(HOUR_MS, HOUR_MS)).due_ms == 2 * HOUR_MS


async def test_a_schedule_that_cannot_start_is_reported_and_retried(monkeypatch):
    async with ticking(1, interval=2, cron=EVERY_TWO_SECONDS) as (cluster, ticks):
        error_log = cluster.hosts["a"].runtime.group.error_log
        zone = cron.ZoneInfo
        with monkeypatch.context() as patch:  # as on a host without that zone
            patch.setattr(cron, "ZoneInfo", lambda tz: zone(tz.replace("Berlin", "None")))
            await pause(19)
            (failing,) = error_log.current()
            assert "'cron'" in failing["what"] and "time zone" in failing["error"]
            assert len(ticks["interval"]) == 9 and not ticks["cron"]
        await pause(8)
        assert len(ticks["cron"]) >= 2 and not error_log.current()
