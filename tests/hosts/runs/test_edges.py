"""Edge cases of runs: concurrent branches, an agent that dies, and duplicate requests."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import run_scenario

LATE = []


@dataclass
class Letters:
    got: list[int]


class Edge(quorate.Agent):
    @quorate.durable
    async def letters(self, count: int) -> Letters:
        await quorate.sleep(2)
        return Letters([await quorate.receive("letter") for _ in range(count)])

    @quorate.durable
    async def branches(self):
        async def branch(name, seconds):
            await quorate.step(name, pause, seconds)
            return await quorate.receive("letter")

        got = await asyncio.gather(branch("slow", 1), branch("quick", 0))
        await quorate.receive("end")
        return got

    @quorate.durable
    async def one_fails(self):
        async def late():
            await pause(1)
            LATE.append(1)

        await asyncio.gather(quorate.step("late", late), quorate.step("bad", int, "x"))


async def test_messages_arrive_once_in_order_and_results_keep_their_type():
    async with one_on_b(Edge) as (cluster, edge):
        run = await cluster.hosts["a"].runs.start(edge.letters(3))
        for value, id_ in ((1, "z"), (1, "z"), (2, None), (3, "a")):
            await run.send("letter", value, request_id=id_)
        assert await run == Letters([1, 2, 3])
        await run.send("letter", 3, request_id="a")
        assert await edge.letters(0) == Letters([])


async def test_each_branch_finds_its_own_wait_on_the_next_host():
    async with one_on_b(Edge) as (cluster, edge):
        run = await cluster.hosts["a"].runs.start(edge.branches())
        await run.send("letter", "for quick")
        await run.send("letter", "for slow")
        await pause(2)
        await cluster.hosts["a"].agents.move("one", "c")
        await run.send("end")
        assert await run == ["for slow", "for quick"]


async def test_no_step_outlives_its_run_and_one_request_tries_it_again_once():
    async with one_on_b(Edge) as (cluster, edge):
        run = await cluster.hosts["a"].runs.start(edge.one_fails())
        await pause(2)
        await run.retry(request_id="again")
        assert [(one.step, one.status) async for one in run.watch()] == [("bad", "failed")]
        await run.retry(request_id="again")
        assert run.status == "failed" and not LATE


async def test_a_run_that_cannot_go_on_ends():
    async with one_on_b(Edge) as (cluster, edge):
        a = cluster.hosts["a"]
        with pytest.raises(quorate.UsageError, match="did you mean 'letters'"):
            await (await a.runs.start(edge.leters(1)))
        with pytest.raises(quorate.UsageError, match="delay=: expected"):
            await a.runs.start(edge.letters(1), delay="soon")
        run = await a.runs.start(edge.letters(1))
        await pause(1)
        await a.agents.start(Edge, "one", on_conflict="replace")
        with pytest.raises(quorate.AgentNotFound, match="died while run"):
            await run


async def test_waiting_for_a_run_fails_when_the_own_host_stops():
    async with one_on_b(Edge) as (cluster, edge):
        run = await cluster.hosts["a"].runs.start(edge.letters(1))
        waits = (run, anext(run.watch()), anext(run.pieces()))
        ended = asyncio.gather(*waits, return_exceptions=True)
        await cluster.hosts["a"].stop()
        assert {type(error) for error in await ended} == {quorate.Stopped}


def test_a_host_that_stops_begins_no_step():
    begun = []

    class Slow(quorate.Agent):
        @quorate.durable
        async def work(self):
            await quorate.step("paid", lambda: begun.append(self.host_id) or pause(100))

    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            host = cluster.hosts["a"]
            await host.runs.start(host.agents.get(Slow, "slow").work())
            await pause(1)

    run_scenario(scenario())
    assert begun == ["a"]
