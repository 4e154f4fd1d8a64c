"""A queue is reported while its ready jobs have no worker, and never otherwise."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.node.health import client_registry
from quorate.hosts.node.health.queues import UNSERVED_AFTER_S
from quorate.hosts.queues.consumers import KEPT_S, ConsumerRegistry
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

LATE_S = UNSERVED_AFTER_S + 1


async def forever(_):
    await asyncio.Event().wait()


async def same(value):
    return value


async def reported(host):
    return [one.text for one in (await host.health()).problems if one.kind == "queue_unserved"]


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
def test_only_ready_jobs_without_a_worker_are_reported(count):
    check_reports(count)


async def only_own_consumers(self, queues, timeout_s):
    return await self._gather(
        client_registry.CONSUMERS, {self._runtime.host_id: [queues]}, timeout_s
    )


BUGS = {
    "workers of other hosts are missed": (
        "node.health.client_registry.ClientRegistry.consumers",
        only_own_consumers,
    ),
    "new jobs are reported": ("node.health.queues.UNSERVED_AFTER_S", 0),
    "nothing is reported": ("api.health._of_queues", lambda _: ()),
}


@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_in_the_warning_is_caught(bug, monkeypatch):
    name, replacement = BUGS[bug]
    monkeypatch.setattr(f"quorate.hosts.{name}", replacement)
    with pytest.raises(AssertionError, match="wrong warnings"):
        check_reports(3)


def check_reports(count):
    async def scenario():
        async with VirtualCluster.local(count, **FAST) as cluster:
            a, last = cluster.hosts["a"], list(cluster.hosts.values())[-1]
            await a.queue("delayed").put(1, delay=3600)
            await a.queue("dead", retry=1).put(1)
            await (await anext(last.queue("dead").take())).fail("no")
            assert [job async for job in last.queue("polled").take(wait=False)] == []
            for name in ("mail", "busy", "polled"):
                await a.queue(name).put_many([1, 2])
            busy = asyncio.create_task(last.queue("busy").work(forever))
            assert (await a.health()).ok, "wrong warnings"
            await pause(LATE_S)
            health = await a.health()
            assert (health.level, len(health.problems)) == ("warning", 1), "wrong warnings"
            assert "queue 'mail' has 2 ready jobs and no worker" in health.text

            mail = asyncio.create_task(last.queue("mail").work(same, concurrency=3))
            await pause(1)
            assert (await a.health()).ok
            shown = await a.request("queues.show", name="mail")
            assert (shown["done_total"], shown["concurrency"], shown["ready"]) == (2, 3, 0)
            [worker] = (await a.request("queues.show", name="busy"))["workers"]
            assert (worker["name"], worker["kind"], worker["running"]) == (last.id, "work", 1)

            busy.cancel()
            await pause(1)
            [text] = await reported(a)
            assert "'busy' has 2 ready jobs" in text
            mail.cancel()

    run_scenario(scenario())


async def test_a_stage_without_a_worker_is_named_unless_a_host_cannot_say(monkeypatch):
    async with VirtualCluster.local(3, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        line = b.pipeline("scans", same, forever)
        first = asyncio.create_task(line.work(same))
        await line.put(1)
        for name in "vwxy":
            await a.queue(name).put(1)
        await pause(LATE_S)
        texts = await reported(a)
        assert "'scans' has 1 ready job and no worker for stage 1" in texts[0]
        assert texts[3:] == ["Ready jobs have no worker in 2 more queues."]

        with monkeypatch.context() as patch:  # as in an earlier release
            patch.delitem(c.runtime.group.requests._handlers, client_registry.CONSUMERS)
            assert await reported(a) == []
            assert (await a.request("queues.show", name="v"))["unanswered"] == ["c"]
        await cluster.kill(c)
        await pause(6)
        assert await reported(a) == []
        page = await a.request("queues.activity", after="scans", limit=2)
        assert [one["name"] for one in page["queues"]] == ["v", "w"]
        assert (page["after"], page["unanswered"]) == ("w", ["c"])
        first.cancel()


@pytest.mark.parametrize("kind", KEPT_S)
def test_a_consumer_is_forgotten_some_time_after_its_last_request(kind):
    now = [0.0]
    roster = ConsumerRegistry(lambda: now[0])
    with roster.taking("mail", 0, wait=kind == "take"):
        now[0] += 1e6
        assert roster.consumers() == [("mail", 0, kind, 0, 0)]
    now[0] += KEPT_S[kind] - 1
    assert roster.consumers()
    now[0] += 1
    assert not roster.consumers()


@pytest.mark.parametrize(
    ("name", "typed"), [("a b", "'a b'"), ("-x", "-- <name>"), ("a`b`c", "-- <name>")]
)
async def test_the_remedy_never_names_another_queue(name, typed):
    async with VirtualCluster.local(1, **FAST) as cluster:
        await cluster.hosts["a"].queue(name).put(1)
        await pause(LATE_S)
        [problem] = (await cluster.hosts["a"].health()).problems
        assert problem.remedy.endswith(f"`quorate queue purge {typed}`.")


async def test_listed_jobs_have_times_on_request():
    async with VirtualCluster.local(1, **FAST) as cluster:
        a = cluster.hosts["a"]
        await a.queue("mail").put(1, request_id="first")
        await pause(7)
        await a.queue("mail").put(2, request_id="second", delay=60)
        first, second = (await a.request("queues.jobs", name="mail", times=True))["jobs"]
        assert second["enqueued"] - first["enqueued"] == pytest.approx(7, abs=0.5)
        assert second["due"] - second["enqueued"] == pytest.approx(60, abs=0.5)
        assert "due" not in first
        assert "enqueued" not in (await a.request("queues.jobs", name="mail"))["jobs"][0]


async def test_all_dead_letters_are_retried_once():
    async with VirtualCluster.local(1, **FAST) as cluster:
        a = cluster.hosts["a"]
        queue = a.queue("mail", retry=quorate.Retry(1, on=KeyError), ttl=50, key_limit=2)

        async def fail(_):
            raise KeyError

        worker = asyncio.create_task(queue.work(fail, concurrency=50))
        await queue.put_many(range(450))
        await pause(2)
        for _ in range(2):
            done = await a.request("queues.retry_failed", name="mail", request_id="once")
            assert done == {"retried": 450}
            await pause(2)
        shown = await a.request("queues.show", name="mail")
        assert (shown["failed"], shown["failures_total"]) == (450, 900)
        options = shown["options"]
        assert (options["retry"], options["ttl"], options["key_limit"]) == (1, 50, 2)
        assert options["retry_on"][0].endswith("KeyError")
        worker.cancel()
