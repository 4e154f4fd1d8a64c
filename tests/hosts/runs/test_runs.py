"""Runs of durable methods: steps that are never done twice, whatever happens to their hosts."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.errors import (
    AgentError,
    Cancelled,
    NotFound,
    Refused,
    RunStarted,
    StepsChanged,
    Timeout,
    UsageError,
)
from tests.hosts.runs.writers import DONE, KEYS, Writer
from tests.scenarios import FAST


@pytest.fixture(autouse=True)
def nothing_done() -> None:
    DONE.clear()
    KEYS.clear()


@asynccontextmanager
async def writers() -> AsyncIterator[tuple[VirtualCluster, Any]]:
    """Three hosts that run writers, and one of these, on host b."""
    async with VirtualCluster.local(3, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Writer)
            await host.agents.ready()
        one = cluster.hosts["a"].agents
        await one.start(Writer, "writer", hints={"host": "b"})
        yield cluster, one.get(Writer, "writer")


async def test_a_run_gives_its_answer_on_every_host() -> None:
    async with writers() as (cluster, writer):
        a, c = cluster.hosts["a"], cluster.hosts["c"]
        run = await a.runs.start(writer.report("tea"), request_id="r-42")
        assert await run == "tea: <tea/0> <tea/1> <tea/2> (3)"
        assert await c.runs.get("r-42") == "tea: <tea/0> <tea/1> <tea/2> (3)"
        again = await c.runs.start(c.agents.get("writer").report("tea"), request_id="r-42")
        assert await again == await run
        assert dict.fromkeys(("plan", "tea/0", "tea/1", "tea/2"), 1) == DONE
        assert KEYS["tea/0"] == {"r-42/part/tea/0"}
        assert run.status == "done" and run.describe()["steps"] == 5
        assert await writer.report("milk") == "milk: <milk/0> <milk/1> <milk/2> (6)"
        assert await c.agents.get("writer").total() == 6
        steps = [progress.step async for progress in run.watch()]
        assert steps[0] == "plan" and steps[-1] == "count" and len(steps) == 5
        with pytest.raises(Refused, match="'r-42' already belongs to 'writer', report"):
            await a.runs.start(writer.shaky(), request_id="r-42")
        with pytest.raises(NotFound, match="no run 'never'"):
            await a.runs.get("never")


@pytest.mark.parametrize("how", ["kill", "move"])
async def test_finished_work_is_not_repeated(how: str) -> None:
    async with writers() as (cluster, writer):
        a = cluster.hosts["a"]
        runs = [await a.runs.start(writer.report(f"tea{n}")) for n in range(5)]
        for turn in range(4):
            await asyncio.sleep(0.2)  # tidy-ok: virtual time
            if how == "move":
                await a.agents.move("writer", "cab"[turn % 3])
            elif turn == 1:
                await cluster.kill("b")
        answers = await asyncio.gather(*runs)
        assert [answer.partition(":")[0] for answer in answers] == [f"tea{n}" for n in range(5)]
        assert await writer.total() == 15
        assert all(len(keys) == 1 or what == "plan" for what, keys in KEYS.items())
        for run in runs:
            assert len([one async for one in run.watch()]) == 5


async def test_a_message_reaches_a_run_that_sleeps_for_days() -> None:
    async with writers() as (cluster, writer):
        a, b = cluster.hosts["a"], cluster.hosts["b"]
        run = await a.runs.start(writer.approved())
        late = await a.runs.start(writer.approved(60))
        await asyncio.sleep(50)  # tidy-ok: virtual time
        assert (run.status, late.status) == ("waiting", "running")
        assert b.statistics()["agents"]["runs"]["in_memory"] == 1
        with pytest.raises(Timeout, match="no 'approved' was sent within 60 s"):
            await late
        await run.send("other", 1)
        await run.send("approved", True)
        assert await run is True
        assert DONE["plan"] == 2
        await run.send("approved", True)
        with pytest.raises(Refused, match="is done already"):
            await run.send("approved", False)


async def test_a_run_that_fails_is_undone_and_can_be_tried_again() -> None:
    async with writers() as (cluster, writer):
        a = cluster.hosts["a"]
        run = await a.runs.start(writer.shaky())
        with pytest.raises(AgentError, match="no fourth") as raised:
            await run
        assert isinstance(raised.value, ValueError)
        assert run.status == "failed"
        undone = [what for what in DONE if what.startswith("withdrawn")]
        assert undone == ["withdrawn <second>", "withdrawn <first>"]
        assert (DONE["third"], DONE["caught"], DONE["fourth"]) == (3, 1, 1)
        await run.retry()
        with pytest.raises(ValueError, match="no fourth"):
            await run
        assert (DONE["first"], DONE["fourth"]) == (2, 2)


@pytest.mark.usefixtures("quick_unloading")
async def test_cancelled_it_is_undone() -> None:
    async with writers() as (cluster, writer):
        a = cluster.hosts["a"]
        run = await a.runs.start(writer.shaky())
        await asyncio.sleep(0.7)  # tidy-ok: virtual time
        await run.cancel()
        with pytest.raises(Cancelled, match="was cancelled"):
            await run
        assert run.status == "cancelled"
        assert DONE["withdrawn <first>"] == DONE["withdrawn <second>"] == 1 and not DONE["third"]
        await run.cancel()
        waits = await a.runs.start(writer.approved())
        await asyncio.sleep(6)  # tidy-ok: virtual time
        assert waits.status == "waiting"
        await waits.cancel()
        with pytest.raises(Cancelled):
            await waits
        assert [one.id for one in await a.runs.list(status="cancelled")] == sorted(
            [run.id, waits.id]
        )


async def test_a_changed_program_is_stopped_before_it_does_anything(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with writers() as (cluster, writer):
        a = cluster.hosts["a"]
        run = await a.runs.start(writer.approved())
        await asyncio.sleep(1)  # tidy-ok: virtual time

        async def other(self: Writer) -> str:
            return await quorate.step("renamed", self.count, 1)

        for host in cluster.hosts.values():
            found = host.runtime.agents.parts.classes.get("runs.Writer")
            assert found is not None
            method = found.methods["approved"]
            monkeypatch.setitem(found.methods, "approved", replace(method, durable=other))
        await a.agents.move("writer", "c")
        with pytest.raises(StepsChanged, match="has done 'before' at this point"):
            await run
        assert await writer.total() == 0
        monkeypatch.setattr(Writer, "version", 2)
        await run.retry()
        assert await run == 1


async def test_misuse_of_runs_raises_a_descriptive_error() -> None:
    async with writers() as (cluster, writer):
        a = cluster.hosts["a"]
        with pytest.raises(UsageError, match="asks for step 'one' twice"):
            await writer.twice()
        with pytest.raises(UsageError, match="marked @quorate"):
            await a.runs.start(writer.total())
        with pytest.raises(UsageError, match="only from a @quorate"):
            await quorate.step("x", asyncio.sleep, 1)
        with pytest.raises(UsageError, match="without a star"):
            await a.runs.start(writer.twice(), request_id="a*b")


async def test_a_caller_that_stops_waiting_gets_the_id_of_the_run() -> None:
    async with writers() as (cluster, writer):
        a = cluster.hosts["a"]
        for proxy in (writer, a.agents.get("writer")):
            with pytest.raises(RunStarted) as raised:
                await proxy.options(timeout=0.3).report("tea")
            assert raised.value.outcome == "applied"
            assert (await a.runs.get(raised.value.run)).startswith("tea: <tea/0>")
        writer.tell.report("told")
        writer.options(delivery="exactly_once").tell.report("once")
        await writer.pass_on("by another")
        while len(ended := await a.runs.list(status="done")) < 5:  # noqa: ASYNC110
            await asyncio.sleep(0.1)  # tidy-ok: virtual time
        answers = [(await run).partition(":")[0] for run in ended]
        assert sorted(answers) == ["by another", "once", "tea", "tea", "told"]
        assert not a.agents.dead_letters()
