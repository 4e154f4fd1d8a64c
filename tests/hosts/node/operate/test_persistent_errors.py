"""Background work that keeps failing is logged once, counted, and shown by `health`."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.telemetry.error_logging import (
    FAILING_ITEMS_MAX,
    FORGET_AFTER_S,
    PERSISTENT_S,
    PersistentErrors,
)
from quorate.hosts.server.metric_names import current
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

FULL = quorate.Overloaded("no room")


class Recorder:
    def __init__(self):
        self.now, self.has_leader, self.lines = 0.0, True, []
        self.errors = PersistentErrors(lambda: self.now, lambda: self.has_leader)
        self.errors.report = self.lines.append

    def fail_at(self, *times, error=FULL, **options):
        for self.now in times:
            with self.errors.attempt("the work", **options):
                raise error


class Clerk(quorate.Agent):
    @quorate.durable
    async def work(self):
        return 1


def test_an_error_is_reported_once_when_it_has_lasted():
    one = Recorder()
    one.fail_at(0, PERSISTENT_S - 1)
    assert (one.lines, one.errors.current()) == ([], [])
    one.fail_at(PERSISTENT_S, 2 * PERSISTENT_S)
    assert one.lines == ["the work keeps failing and will be retried: Overloaded: no room"]
    assert one.errors.current() == [
        {
            "what": "the work",
            "error": "Overloaded: no room",
            "failures": 4,
            "for_s": 2 * PERSISTENT_S,
        }
    ]
    with one.errors.attempt("the work"):
        pass
    assert one.errors.statistics() == {"errors": 0, "errors_total": 1}


@pytest.mark.parametrize(("every_s", "reported"), [(0, 0), (600, 1)])
def test_failures_far_apart_count_only_for_work_that_is_that_rare(every_s, reported):
    one = Recorder()
    one.fail_at(0, 600, every_s=every_s)
    assert len(one.errors.current()) == reported
    one.now += every_s + FORGET_AFTER_S + 1
    assert one.errors.current() == []


def test_a_missing_leader_excuses_only_unavailability():
    one = Recorder()
    one.has_leader = False
    one.fail_at(0, 20, error=quorate.NoLeader("nobody leads"))
    assert not one.lines
    one.fail_at(20, 40, error=quorate.UsageError("bad \udc80" + "x" * 9000))
    assert len(one.lines[0].encode()) < 400


def test_memory_is_bounded():
    one = Recorder()
    for number in range(2 * FAILING_ITEMS_MAX):
        for _ in range(2):
            one.errors.failed(f"job {number}", FULL)
            one.now += PERSISTENT_S
        one.now = 0
    assert len(one.errors.current()) == FAILING_ITEMS_MAX


async def refuse(*_, **__):
    raise FULL


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
async def test_every_host_shows_the_leaders_lasting_errors_until_they_end(monkeypatch, count):
    async with VirtualCluster.local(count) as cluster:
        leader = await cluster.leader()
        leader.agents.register(Clerk)
        clerk = await leader.agents.start(Clerk, "one")
        for number in range(5):
            await leader.runs.schedule(f"tick{number}", clerk.work(), every=2)
        with monkeypatch.context() as patch:
            patch.setattr(leader.runtime.group, "propose", refuse)
            await pause(30)
            for host in cluster.hosts.values():
                health = await host.health()
                assert health.level == "warning"
                assert {(one.kind, one.hosts) for one in health.problems} == {
                    ("lasting_error", (leader.id,))
                }
                assert "schedule 'tick" in health.text
                assert "Overloaded: no room" in health.problems[0].text
                assert "has 2 more lasting errors" in health.problems[3].text
            metrics = {name: value for name, _, value in current(leader.statistics())}
            assert metrics["quorate_lasting_errors"] == 5
        await pause(15)
        assert await leader.health()
        assert leader.statistics()["lasting"] == {"errors": 0, "errors_total": 5}


async def test_a_placement_that_keeps_failing_is_shown(monkeypatch):
    async with VirtualCluster.local(3) as cluster:
        leader = await cluster.leader()
        other = next(host for host in cluster.hosts.values() if host is not leader)
        other.agents.register(Clerk)
        await other.agents.start(Clerk, "one")
        leader.agents.register(Clerk)
        await leader.agents.ready(10)
        with monkeypatch.context() as patch:
            patch.setattr(leader.runtime.agents.parts.placement.failover.bindings, "bind", refuse)
            await cluster.kill(other.id)
            await pause(30)
            texts = [one.text for one in (await leader.health()).problems]
            assert any(text.startswith("The placement of agents has been") for text in texts)
        await pause(5)
        assert leader.runtime.group.error_log.current() == []


def test_a_retry_loop_reports_until_it_ends_and_others_do_not_hide_it():
    one = Recorder()
    with suppress(KeyError), one.errors.retries("the work") as failed:
        for one.now in (0, PERSISTENT_S):
            failed(FULL)
            with one.errors.retries("the work"):
                pass
        assert len(one.errors.current()) == 1
        raise KeyError
    assert one.errors.statistics() == {"errors": 0, "errors_total": 1}


class Failing(quorate.Agent):
    async def arm(self):
        await self.remind("r", after=1, retry=quorate.Retry(99, delay=1, delay_max=1))

    async def on_reminder(self, id, data):
        raise ValueError("no")


async def releases_a_lock(host, break_):
    async with asyncio.timeout(60), host.lock("l"):
        break_("propose")


async def reloads_a_copy(host, break_):
    copy = await host.kv.follow("f/")
    await pause(1)
    break_("read")
    host.runtime.group.group_changes += 1
    await host.kv.put("f/x", 2)
    await pause(60)
    copy.close()


async def waits_for_a_limit(host, break_):
    break_("propose")
    await host.limit("api", 5).take(timeout=60)


async def opens_a_breaker(host, break_):
    break_("propose")
    with suppress(ValueError):
        async with host.breaker("db", failures=1, rest=60):
            raise ValueError("no")


async def finishes_a_job(host, break_):
    async def handler(_):
        break_("propose")

    await host.queue("q").put(1)
    await host.queue("q").work(handler, ttl=300)


async def counts_a_failure(host, break_):
    await (await host.agents.start(Failing, "one")).arm()
    break_("read_time_ms")


@pytest.mark.parametrize(
    ("act", "what"),
    [
        (releases_a_lock, "the release of a lock or lease"),
        (reloads_a_copy, "the reload of kv.follow('f/')"),
        (waits_for_a_limit, "the update of limit 'api'"),
        (opens_a_breaker, "the update of breaker 'db'"),
        (finishes_a_job, "the update of a job of queue 'q'"),
        (counts_a_failure, "the recording of failed attempts"),
    ],
)
async def test_a_loop_reports_its_lasting_error_until_it_succeeds(monkeypatch, act, what):
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        with monkeypatch.context() as patch:
            task = asyncio.create_task(
                act(host, lambda name: patch.setattr(host.runtime.group, name, refuse))
            )
            await pause(2 * PERSISTENT_S)
            assert what in [one["what"] for one in host.runtime.group.error_log.current()]
        await pause(5)
        assert host.runtime.group.error_log.current() == []
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
