"""Each time of a schedule starts one run."""

from contextlib import suppress
from datetime import datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

import quorate
from quorate.hosts.agents.runs.calendar import next_due_ms
from tests.agents_runs.hosts import one_on_b, pause
from tests.stories import run_story


class Clerk(quorate.Agent):
    @quorate.durable
    async def work(self, seconds=0):
        await quorate.sleep(seconds)
        return seconds


def seconds_between(runs):
    times = [datetime.fromisoformat(run.id.partition("@")[2]).timestamp() for run in runs]
    return [times[at + 1] - times[at] for at in range(len(times) - 1)]


def test_each_time_starts_one_run_while_hosts_die_and_say_it_again():
    async def story():
        async with one_on_b(Clerk) as (cluster, _):
            for name in "abc":
                host = cluster.hosts[name]
                await host.runs.schedule("tick", host.agents.get("one").work(), every=3, retry=5)
                await pause(2)
                await cluster.kill(name)
                await pause(5)
                await cluster.restart(name)
                cluster.hosts[name].agents.register(Clerk)
            runs = cluster.hosts["a"].runs
            (tick,) = await runs.schedules()
            assert (tick.name, tick.agent, tick.every) == ("tick", "one", 3)
            await runs.forget("tick")
            started = await runs.list("tick@*")
            assert len(started) >= 6 and set(seconds_between(started)) == {3}
            assert {await run for run in started} == {0}
            await pause(7)
            assert len(await runs.list()) == len(started) and not await runs.schedules()

    run_story(story())


def test_missed_times_are_one_run_and_overlap_can_be_refused():
    async def story():
        async with one_on_b(Clerk) as (cluster, clerk):
            runs = cluster.hosts["a"].runs
            await runs.schedule("slow", clerk.work(3), every=2, overlap=False)
            await pause(11)
            assert seconds_between(await runs.list("slow@*")) == [4, 4]
            await runs.schedule("missed", clerk.work(), every=5)
            for name in "bc":
                await cluster.kill(name)
            await pause(20.5)
            await cluster.restart("b")
            await pause(2)
            assert len(await runs.list("missed@*")) == 1

    run_story(story())


@pytest.mark.parametrize(
    ("line", "now", "due"),
    [
        ("0 7 * * *", "2027-03-27T07:00+01:00", "2027-03-28T07:00+02:00"),
        ("30 2 * * *", "2027-03-27T02:30+01:00", "2027-03-28T03:00+02:00"),
        ("30 2 * * *", "2027-10-31T02:30+02:00", "2027-11-01T02:30+01:00"),
        ("30 2 * * *", "2027-10-31T02:10+01:00", "2027-11-01T02:30+01:00"),
        ("0 * * * *", "2027-10-31T02:00+02:00", "2027-10-31T02:00+01:00"),
        ("0 0 29 2 *", "2027-01-01T00:00+01:00", "2028-02-29T00:00+01:00"),
    ],
)
def test_cron_lines_follow_the_clocks_of_their_zone(line, now, due):
    now_ms, due_ms = (int(datetime.fromisoformat(one).timestamp() * 1000) for one in (now, due))
    assert next_due_ms(line, "Europe/Berlin", due_ms=0, now_ms=now_ms) == due_ms


@pytest.mark.parametrize(
    ("every", "tz", "text"),
    [
        ("daily", "UTC", "a cron line is minute"),
        ("0 0 30 2 *", "UTC", "bad day"),
        (0.01, "UTC", "from one second"),
        (float("nan"), "UTC", "from one second"),
        (None, "UTC", "is seconds, or a cron line"),
        (5, "Europe", "is no time zone"),
        (5, "../Berlin", "is no time zone"),
    ],
)
def test_what_is_no_time_is_refused(every, tz, text):
    with pytest.raises(quorate.UsageError, match=text):
        next_due_ms(every, tz, due_ms=0, now_ms=0)


@given(st.lists(st.just("*") | st.text("0123*/,-L#²", max_size=4), min_size=5, max_size=6))
def test_any_line_is_due_later_or_refused(fields):
    with suppress(quorate.UsageError):
        assert next_due_ms(" ".join(fields), "Asia/Kolkata", due_ms=0, now_ms=10**12) > 10**12
