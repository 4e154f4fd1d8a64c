"""A deploy that only changes the names or the tasks of a body's coroutines suspends nothing."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.runs.call_scopes import BodyScope
from quorate.hosts.runs.child_links import Link
from quorate.hosts.runs.replay.history import History
from quorate.hosts.runs.replay.scheduler import BodyScheduler
from quorate.hosts.runs.rows import StepRow
from tests.async_tests import run_test
from tests.hosts.runs import unchanged
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    ended,
    family,
    note,
    replay,
)
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.unchanged import (
    BODIES,
    Clerk,
    Unchanged,
    helper,
    plain,
    python_3_11,
    python_3_12,
    renamed,
    traced,
)

pytestmark = pytest.mark.slow

DEPLOYS = pytest.mark.parametrize(
    ("before", "after"),
    [
        (plain, renamed),
        (plain, traced),
        (traced, plain),
        (python_3_11, python_3_12),
        (python_3_12, python_3_11),
    ],
)


def write_as_0_2_0(patch):
    """Omit the fields that release 0.2.0 does not know."""
    encode, row = StepRow.encode, Link.row
    patch.setattr(StepRow, "encode", lambda self: encode(self._replace(path=None, winners=0)))
    patch.setattr(Link, "row", lambda self: row(self._replace(path=None)))


@pytest.mark.heavy_combinations
@DEPLOYS
@pytest.mark.parametrize("name", BODIES)
async def test_a_run_resumes(name, before, after):
    async with VirtualCluster.local(2) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Clerk)
            host.agents.register(Unchanged)
        await host.agents.ready()
        await host.agents.start(Unchanged, name, hints={"host": "a"})
        with pytest.MonkeyPatch.context() as patch:
            before(patch)
            await unchanged.start(host, name)
        with pytest.MonkeyPatch.context() as patch:
            after(patch)
            await host.agents.move(name, "b")
            await unchanged.resume(host, name)


@pytest.mark.heavy_combinations
@DEPLOYS
@pytest.mark.parametrize("name", sorted(BODIES.keys() - {"equal_children", "race_beside_io"}))
async def test_a_run_of_the_previous_release_resumes(name, before, after):
    def released(patch):
        write_as_0_2_0(patch)
        before(patch)

    await test_a_run_resumes(name, released, after)


async def test_equal_calls_of_the_previous_release_are_not_guessed():
    with pytest.raises(quorate.StepsChanged):
        await test_a_run_resumes("equal_children", write_as_0_2_0, renamed)
    assert unchanged.EFFECTS == []


async def test_a_sleep_keeps_its_deadline(monkeypatch):
    async def body(agent, worker):
        @helper
        async def nap(label, seconds):
            await quorate.sleep(seconds)
            await quorate.step(label, note, label)

        await asyncio.gather(nap("late", 12), nap("early", 10))

    async with family(body) as (_, host, _):
        await pause(7)
        traced(monkeypatch)
        await replay(host, 1)
        await pause(5)
        assert EVENTS == ["early", "late"]


@pytest.mark.parametrize("after", [renamed, traced])
async def test_a_retry_after_the_deploy_repeats_only_the_failed_child(after, monkeypatch):
    async def body(agent, worker):
        @helper
        async def pay():
            return [await worker.work("charge"), await worker.work("ship")]

        await asyncio.gather(pay())
        await quorate.receive("go")

    FAILING["ship"] = 1000
    async with family(body) as (_, host, run):
        assert await ended(run) == "failed"
        FAILING.clear()
        after(monkeypatch)
        await run.retry()
        await pause(2)
        monkeypatch.undo()
        await replay(host)
        await run.send("go")
        await run
        assert EVENTS == ["begin charge", "charge", "begin ship", "ship"]


async def test_a_library_may_create_other_tasks_in_a_replay():
    """They shift the paths of the body's own tasks, but not their IDs."""
    connections = []

    async def connect():
        connections.append("open")

    async def within(seconds):
        async with asyncio.timeout(3):
            await quorate.step(f"pause {seconds}", pause, seconds)

    async def body(agent, worker):
        if connections:
            await asyncio.create_task(connect())
        connections.append("closed")
        results = await asyncio.gather(within(0.1), within(60), return_exceptions=True)
        await quorate.receive("go")
        return [type(result).__name__ for result in results]

    async with family(body) as (_, host, run):
        await pause(5)
        await replay(host, 1)
        await run.send("go")
        assert await run == ["NoneType", "TimeoutError"]


def by_name(scope, label, content=None):
    return scope._next(label)[1]


@pytest.mark.parametrize(
    ("cls", "method", "bug", "arguments"),
    [
        (BodyScope, "_position", by_name, ("children", plain, renamed)),
        (BodyScope, "_position_by_content", lambda *_: "", ("children", write_as_0_2_0, renamed)),
        (
            History,
            "_row_at",
            lambda self, place, _: self._places.get(place, ""),
            ("timeouts", plain, traced),
        ),
        (History, "_is_of_other_wait", lambda *_: False, ("timeouts", python_3_11, python_3_12)),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, cls, method, bug, arguments):
    monkeypatch.setattr(cls, method, bug)
    with pytest.raises((AssertionError, TimeoutError, quorate.StepsChanged)):
        run_test(
            test_a_run_resumes, **dict(zip(("name", "before", "after"), arguments, strict=True))
        )


def test_injected_bug_a_task_takes_the_rows_of_another(monkeypatch):
    monkeypatch.setattr(BodyScheduler, "is_other_task", lambda *_: False)
    with pytest.raises((AssertionError, quorate.StepsChanged)):
        run_test(test_a_library_may_create_other_tasks_in_a_replay)
