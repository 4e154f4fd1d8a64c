"""Each occurrence of a schedule starts one run."""

from datetime import datetime

import pytest

import quorate
from quorate.hosts.runs import schedules
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow


class Clerk(quorate.Agent):
    @quorate.durable
    async def work(self, seconds=0):
        await quorate.sleep(seconds)
        return seconds

    @quorate.durable
    async def export(self):
        await quorate.step("export", export)


class Exports:
    started = at_work = most = 0


async def export():
    Exports.started += 1
    if Exports.started == 1:
        raise ConnectionError("the database is down")
    Exports.at_work += 1
    Exports.most = max(Exports.most, Exports.at_work)
    try:
        await pause(7)
    finally:
        Exports.at_work -= 1


def seconds_between(runs):
    times = [datetime.fromisoformat(run.id.partition("@")[2]).timestamp() for run in runs]
    return [times[at + 1] - times[at] for at in range(len(times) - 1)]


async def test_each_time_starts_one_run_while_hosts_die_and_say_it_again():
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


async def test_missed_times_are_one_run_and_overlap_can_be_refused():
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


@pytest.mark.parametrize("is_injected", [False, True], ids=["keys", "injected bug: no keys"])
@pytest.mark.parametrize("how", ["forget", "retry", "switch and retry"])
async def test_runs_do_not_overlap_after_a_new_schedule_or_a_retry(how, is_injected, monkeypatch):
    if is_injected:
        for module in ("schedules", "run_handle_service"):
            monkeypatch.setattr(
                f"quorate.hosts.runs.{module}.with_schedule_key", lambda _, run: run
            )
    Exports.started = Exports.most = 0
    name = "n" * schedules.NAME_BYTES_MAX
    async with one_on_b(Clerk) as (cluster, clerk):
        runs = cluster.hosts["a"].runs
        await runs.schedule(name, clerk.export(), every=2, overlap=how == "switch and retry")
        await pause(3)
        await runs.schedule(name, clerk.export(), every=2, overlap=False)
        await pause(2)
        (failed,) = await runs.list(status="failed")
        if how == "forget":
            await runs.forget(name)
            other = cluster.hosts["a"].agents.get(Clerk, "two")
            await runs.schedule(name, other.export(), every=2, overlap=False)
        else:
            await failed.retry()
        await pause(20)
        assert Exports.started >= 4 and (failed.status == "done") is (how != "forget")
    assert (Exports.most > 1) is is_injected


async def test_a_retry_is_refused_while_a_run_from_before_the_switch_is_open():
    Exports.started = Exports.most = 0
    async with one_on_b(Clerk) as (cluster, clerk):
        runs = cluster.hosts["a"].runs
        await runs.schedule("export", clerk.export(), every=2)
        await pause(5)
        await runs.schedule("export", clerk.export(), every=2, overlap=False)
        (failed,) = await runs.list(status="failed")
        with pytest.raises(quorate.Refused, match="overlap=False: wait until run"):
            await failed.retry()
        await pause(20)
        await failed.retry()
        await failed
    assert Exports.most == 1


@pytest.mark.parametrize("forgets", [False, True])
async def test_a_switch_to_no_overlap_waits_for_all_open_runs(forgets):
    async with one_on_b(Clerk) as (cluster, clerk):
        runs = cluster.hosts["a"].runs
        await runs.start(clerk.work(100), request_id="tick@1999-01-01T00:00:00Z")
        await runs.schedule("tick", clerk.work(12), every=2)
        await pause(3)
        await runs.schedule("tick", clerk.work(), every=2)  # the last run is not the open one
        await pause(2)
        if forgets:
            await runs.forget("tick")
        await runs.schedule("tick", clerk.work(), every=2, overlap=False)
        await pause(8)
        assert [run.status for run in await runs.list("tick@2*")].count("done") == 1
        await pause(5)
        assert len(await runs.list("tick@2*")) > 2


async def test_a_paused_schedule_skips_its_times_and_shows_them():
    async with one_on_b(Clerk) as (cluster, clerk):
        runs, other = cluster.hosts["a"].runs, cluster.hosts["c"].runs
        with pytest.raises(quorate.NotFound, match="no schedule 'tick'"):
            await runs.pause_schedule("tick")
        await runs.schedule("tick", clerk.work(3), every=2, overlap=False)
        await other.pause_schedule("tick")
        await pause(3)
        await runs.schedule("tick", clerk.work(3), every=2, overlap=False)
        await pause(2)
        (tick,) = await runs.schedules()
        assert (len(tick), tick.paused, tick.skipped, tick.last) == (7, True, 2, "")
        assert tick.last_skipped == pytest.approx(tick.next - 2, abs=0.1)
        await other.resume_schedule("tick")
        await pause(0.5)
        assert not await runs.list()
        await pause(3.5)
        (tick,) = await runs.schedules()
        assert (tick.paused, tick.skipped, len(await runs.list())) == (False, 3, 1)


async def test_a_step_beyond_its_field_is_refused():
    async with one_on_b(Clerk) as (cluster, clerk):
        runs = cluster.hosts["a"].runs
        for line in (
            "*/90 * * * *",
            "0 9-17/12 * * *",
            "0 0 */45 * *",
            "0 0 L/2 * *",
            "0 0 * * 1/14",
        ):
            with pytest.raises(quorate.UsageError, match="matches only one"):
                await runs.schedule("tick", clerk.work(), every=line)
        for line in ("*/7 * * * *", "*/60 */24 * */12 *", "*/30 0 7 * * *", "@daily"):
            await runs.schedule("tick", clerk.work(), every=line)
            assert [schedule.every for schedule in await runs.schedules()] == [line]
