"""A task's writes share the transaction of the next checkpoint, in virtual time."""

import asyncio

import pytest
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, StateGraph
from langgraph.types import Command

import quorate
from quorate.hosts.adapters.langgraph import pending_writes
from quorate.langgraph import QuorateSaver
from tests.hosts.adapters.graphs import State, asks, chain, says, thread
from tests.hosts.adapters.support import intercept, save

pytestmark = pytest.mark.quorate(hosts=1, virtual=True)
STEPS = 40


def calls_per_step(run, monkeypatch, **config):
    calls = []

    async def count(call, method, args):
        calls.append(method)
        return await call()

    async def scenario(host):
        graph = chain(*map(says, range(STEPS))).compile(QuorateSaver(host))
        await graph.ainvoke({"log": []}, thread() | config, durability="sync")
        writes = sum(method != "range" for method in calls)
        steps = [one async for one in graph.aget_state_history(thread())][1:-1]
        assert [one.tasks[0].result for one in steps] == [{"log": [n]} for n in range(STEPS)][::-1]
        return writes / STEPS

    intercept(monkeypatch, count)
    return run(scenario)


def test_a_step_is_one_write(run, monkeypatch):
    assert calls_per_step(run, monkeypatch) <= 1.1


def test_writes_that_do_not_wait_are_noticed(run, monkeypatch):
    monkeypatch.setattr(pending_writes, "WAITS_MAX", 0)
    assert calls_per_step(run, monkeypatch) > 2


def test_writes_do_not_wait_for_a_checkpoint_that_cannot_start(run, monkeypatch):
    monkeypatch.setattr(pending_writes.PendingWrites, "offer", None)
    assert calls_per_step(run, monkeypatch, max_concurrency=1) > 2


def test_writes_are_sent_before_the_next_step_waits_for_anything(run, monkeypatch):
    sent = []

    async def record(call, method, args):
        if method == "txn":
            sent.extend(getattr(part, "encoded", b"") for part in args[1].parts)
        return await call()

    async def charge(state):
        await asyncio.sleep(1)  # tidy-ok: virtual time
        return {"log": ["charged"]}

    async def check(state):
        assert any(b"charged" in data for data in sent)

    intercept(monkeypatch, record)
    run(
        lambda host: chain(charge, check).compile(QuorateSaver(host)).ainvoke({"log": []}, thread())
    )


@pytest.mark.parametrize("fault", ["refused", "cancelled"])
@pytest.mark.parametrize("has_bug", [False, True])
def test_writes_are_stored_although_their_checkpoint_is_not(run, monkeypatch, fault, has_bug):
    async def fail(call, method, args):
        if method == "txn" and any(part.key.endswith("~") for part in args[1].parts):
            await asyncio.sleep(1)  # tidy-ok: virtual time
            raise quorate.LimitExceeded("refused")
        return await call()

    async def scenario(host):
        saver = QuorateSaver(host)
        config = await save(saver, thread(), {"n": 1})
        intercept(monkeypatch, fail)
        writing = asyncio.create_task(saver.aput_writes(config, [("n", 2)], "task"))
        saving = asyncio.create_task(save(saver, config, {"n": 2}, 2))
        await asyncio.sleep(0.5)  # tidy-ok: virtual time
        assert not writing.done()
        if fault == "cancelled":
            saving.cancel()
        await asyncio.gather(saving, return_exceptions=True)
        await writing
        return (await saver.aget_tuple(thread())).pending_writes

    if has_bug:  # the writes count as stored because a checkpoint took them
        always = property(lambda self: True, lambda self, value: None)
        monkeypatch.setattr(pending_writes._Offer, "is_stored", always)
    assert run(scenario) == ([] if has_bug else [("task", "n", 2)])


@pytest.mark.parametrize("durability", ["sync", "async", "exit"])
@pytest.mark.parametrize("ending", ["interrupt", "error"])
async def test_parallel_tasks_behave_as_with_the_in_memory_saver(host, durability, ending):
    async def observe(saver):
        seen = []

        async def slow(state):
            await asyncio.sleep(1)  # tidy-ok: virtual time
            if ending == "interrupt":
                return await asks(state)
            if len(seen) < 2:
                raise ValueError("once")
            return {"log": ["slow"]}

        async def look():
            states = [one async for one in graph.aget_state_history(thread())]
            seen.append([(s.values, [(t.name, t.result) for t in s.tasks]) for s in states])

        builder = StateGraph(State).add_node("slow", slow).add_edge(START, "slow")
        for name in "abcdef":  # more than one checkpoint takes
            builder.add_node(name, says(name)).add_edge(START, name)
        graph = builder.compile(saver)
        first = asyncio.create_task(graph.ainvoke({"log": []}, thread(), durability=durability))
        await asyncio.sleep(0.5)  # tidy-ok: virtual time
        await look()
        await asyncio.gather(first, return_exceptions=True)
        await look()
        again = Command(resume="slow") if ending == "interrupt" else None
        done = await graph.ainvoke(again, thread(), durability=durability)
        assert done["log"] == [*"abcdef", "slow"]
        await look()
        return seen

    assert await observe(QuorateSaver(host)) == await observe(InMemorySaver())
