"""No duration ends early or late because of a wall clock, a leader change or a restart."""

import asyncio

import pytest

import quorate
from quorate.core.group.cluster_time import ClusterTime
from quorate.core.group.group import Group
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.runs import retention, waits
from quorate.hosts.runs.rows import RUNS, STEPS
from tests.combined.timers.hosts import DAY_S, FAULTS, SkewedCluster
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

DURATION_S = 16
LATE_S = 3
ENDED = {}
FIRED = []


async def note(what):
    ENDED[what] = True


class Waiter(quorate.Agent):
    async def set(self, id_, **when):
        await self.remind(id_, **when)
        return {one.id: one.due for one in self.reminders()}[id_]

    async def on_reminder(self, id, data):
        FIRED.append(self.reminder.due)
        await note(id)

    @quorate.durable
    async def nap(self, what, seconds):
        await quorate.sleep(seconds)
        await quorate.step("note", note, what)

    @quorate.durable
    async def listen(self):
        with pytest.raises(TimeoutError):
            await quorate.receive("never", timeout=DURATION_S)
        await quorate.step("note", note, "receive")


@pytest.fixture(autouse=True)
def fresh(monkeypatch):
    monkeypatch.setattr(retention, "KEPT_S", DURATION_S)
    ENDED.clear()
    FIRED.clear()


async def ended(host, old):
    """Return which of the durations are over."""
    over = set(ENDED)
    if host.runtime.group.machine.kv_get(old.id, RUNS) is None:
        over.add("run retention")
    if not host.runtime.group.machine.kv_range(prefix="m", ns="quorate.topics"):
        over.add("topic retention")
    if await host.breaker("api").state() != "open":
        over.add("breaker")
    try:
        await host.limit("api").take(wait=False)
    except quorate.Overloaded as error:
        assert 0 < error.retry_after < 2 * LATE_S
    else:
        over.add("limit")
    return over


async def scenario(hosts, fault):
    async with SkewedCluster.local(hosts, **FAST) as cluster:
        await cluster.register(Waiter)
        host = await cluster.leader()
        waiter = await host.agents.start(Waiter, "one", hints={"host": host.id})
        await pause(1)
        end = cluster.true_time() + DURATION_S
        await waiter.set("after", after=DURATION_S)
        await waiter.set("at", at=end)
        await host.runs.start(waiter.nap("sleep", DURATION_S))
        await host.runs.start(waiter.nap("delay", 0), delay=DURATION_S)
        await host.runs.start(waiter.listen())
        old = await host.runs.start(waiter.nap("old", 0))
        await old
        del ENDED["old"]
        await host.topic("news", ttl=DURATION_S).publish("one", 1, consistency="strong")
        await host.limit("api", 1, per=DURATION_S).take()
        with pytest.raises(OSError, match="down"):
            async with host.breaker("api", failures=1, rest=DURATION_S):
                raise OSError("down")
        await pause(0.5)
        await fault(cluster, DURATION_S - 5)
        await pause(end - 1 - cluster.true_time())
        host = next(one for one in cluster.hosts.values() if one is not host or hosts == 1)
        assert await ended(host, old) == set()
        await pause(1 + LATE_S)
        assert await ended(host, old) == {
            *("after", "at", "sleep", "delay", "receive"),
            *("run retention", "topic retention", "breaker", "limit"),
        }
        assert pytest.approx([end, end], abs=1) == FIRED


@pytest.mark.parametrize("name", FAULTS)
def test_durations_end_on_time(name):
    run_scenario(scenario(*FAULTS[name]))


def test_durations_on_the_wall_clock_are_caught(monkeypatch):
    monkeypatch.setattr(ClusterTime, "now_ms", lambda self: int(self._clock.wall() * 1000))
    with pytest.raises(AssertionError, match="sleep"):
        run_scenario(scenario(*FAULTS["leader ahead"]))


async def test_times_that_users_give_and_see_are_wall_clock_times():
    async with SkewedCluster.local(3, **FAST) as cluster:
        await cluster.register(Waiter)
        host = cluster.hosts["a"]
        waiter = await host.agents.start(Waiter, "one")
        await pause(1)
        await cluster.skew("all", DAY_S)
        await pause(3)
        now = cluster.true_time() + DAY_S
        assert await waiter.set("at", at=now + 3) == pytest.approx(now + 3, abs=0.1)
        run = await host.runs.start(waiter.nap("sleep", 0))
        await run
        assert run.describe()["started"] == pytest.approx(now, abs=1)
        watch = host.topic("news").watch("*", after=0)
        await host.topic("news").publish("one", 1, consistency="strong")
        assert (await anext(watch)).at == pytest.approx(now, abs=1)
        assert not FIRED
        await pause(4)
        assert pytest.approx([now + 3], abs=0.1) == FIRED
        for _ in range(3):  # as each activation would: the past time fires only once
            await waiter.set("hourly", at=now, every=3600)
            await pause(1)
        assert len(FIRED) == 2


async def test_runs_that_an_earlier_release_ended_expire_too():
    async with SkewedCluster.local(1, **FAST) as cluster:
        await cluster.register(Waiter)
        host = cluster.hosts["a"]
        waiter = await host.agents.start(Waiter, "one")
        for _ in range(retention.DELETES_AT_ONCE + 5):
            await (await host.runs.start(waiter.nap("old", 0)))
        await pause(1)
        for row in host.runtime.group.machine.kv_rows("", retention.ENDED):
            delete = retention.commands.delete(row.key, retention.ENDED)
            await host.runtime.group.propose(delete, 100, 5)
        await cluster.restart_all()
        await pause(DURATION_S + LATE_S)
        machine = cluster.hosts["a"].runtime.group.machine
        assert not any(machine.kv_range(ns=ns) for ns in (RUNS, STEPS, retention.ENDED))


async def sleep_from_a_lagging_time(seconds):
    times = []

    class Sleeper(quorate.Agent):
        @quorate.durable
        async def nap(self):
            if not times:  # as after late reports; the next prompt one corrects it
                host.runtime.group.time._offset_ms -= 80
                host.runtime.group.time._highest_ms -= 80
            times.append(cluster.true_time())
            await quorate.sleep(seconds)
            times.append(cluster.true_time())

    async with SkewedCluster.local(3, **FAST) as cluster:
        await cluster.register(Sleeper)
        leader = await cluster.leader()
        host = next(one for one in cluster.hosts.values() if one is not leader)
        sleeper = await host.agents.start(Sleeper, "one", hints={"host": host.id})
        await pause(2)
        await (await host.runs.start(sleeper.nap()))
        assert times[-1] - times[0] >= seconds


@pytest.mark.parametrize("seconds", [3, 100], ids=["in memory", "unloaded"])
def test_a_sleep_is_not_shortened_by_a_late_report_of_the_time(seconds):
    run_scenario(sleep_from_a_lagging_time(seconds))


@pytest.mark.parametrize("seconds", [3, 100], ids=["in memory", "unloaded"])
def test_injected_bug_a_sleep_ignores_the_delay_of_reports(seconds, monkeypatch):
    monkeypatch.setattr(waits, "REPORT_DELAY_MS", 0)
    with pytest.raises(AssertionError):
        run_scenario(sleep_from_a_lagging_time(seconds))


async def plan_right_after_a_restart(hosts):
    async with SkewedCluster.local(hosts, **FAST) as cluster:
        await cluster.register(Waiter)
        await cluster.hosts["a"].agents.start(Waiter, "one")
        ids = list(cluster.hosts)
        for host_id in ids:
            await cluster.kill(host_id)
        await pause(60)
        cluster.skews_s[ids[-1]] = -DAY_S  # its only clock until it has applied its log
        started = [await cluster.restart(host_id) for host_id in ids]
        for host in started:
            host.agents.register(Waiter)
        host = started[-1]
        waiter = host.agents.get("one")
        await asyncio.gather(
            host.runs.start(waiter.nap("delay", 0), delay=DURATION_S),
            host.runs.schedule("every", waiter.nap("schedule", 0), every=DURATION_S),
        )
        await pause(DURATION_S - 1)
        assert ENDED == {}
        await pause(1 + LATE_S)
        assert set(ENDED) == {"delay", "schedule"}


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [3, 5])
def test_a_duration_that_begins_before_the_host_knows_the_time_is_not_short(hosts):
    run_scenario(plan_right_after_a_restart(hosts))


@pytest.mark.parametrize("hosts", [3, 5])
def test_injected_bug_a_duration_begins_at_a_stale_time(hosts, monkeypatch):
    monkeypatch.setattr(Group, "read_time_ms", lambda *_: pause(0))
    with pytest.raises(AssertionError, match="delay"):
        run_scenario(plan_right_after_a_restart(hosts))


async def finish_a_job_with_a_stale_time():
    async with SkewedCluster.local(3, **FAST) as cluster:
        leader = await cluster.leader()
        host = next(one for one in cluster.hosts.values() if one is not leader)
        queue = host.queue("q", ttl=DURATION_S)
        await queue.put(None)
        job = await anext(queue.take(ttl=100))
        await pause(30.4)
        host.runtime.group.time._era = host.runtime.group.time._highest_ms = 0  # as after a restart
        await job.done()
        await pause(DURATION_S - 1)
        assert await queue.list(status="done"), "the result was dropped early"


def test_a_job_that_ends_before_its_host_knows_the_time_is_kept_in_full():
    run_scenario(finish_a_job_with_a_stale_time())


def test_injected_bug_a_job_ends_at_a_stale_time(monkeypatch):
    monkeypatch.setattr(Jobs, "_await_time", lambda _, left_s: asyncio.sleep(0, left_s))
    with pytest.raises(AssertionError, match="dropped early"):
        run_scenario(finish_a_job_with_a_stale_time())
