"""After `retry()`, a call finds its child even if another task makes it."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.hosts.runs.call_scopes import BodyScope
from quorate.hosts.runs.children import Children
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    HERE,
    Worker,
    awaited,
    by_name,
    children_of,
    ended,
    family,
    note,
    replay,
    started,
)
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


async def nothing(_):
    pass


async def retry_with(plans, call):
    """Each attempt gives two tasks other work. The child "b" fails in all but the last one."""
    remaining = iter(plans)

    async def next_plan():
        return next(remaining)

    async def body(agent, worker):
        async def work(labels):
            return "".join([await call(agent, worker, label) for label in labels])

        plan = await quorate.step("plan", next_plan, undo=nothing)
        results = await asyncio.gather(*map(work, plan), return_exceptions=True)
        for result in results:
            if isinstance(result, Exception):
                raise result
        await quorate.receive("go")
        await quorate.step("end", note, "end")
        return results

    FAILING["b"] = len(plans) - 1
    async with family(body) as (_, host, run):
        for _ in plans[1:]:
            assert await ended(run) == "failed"
            await run.retry()
        await replay(host)
        await pause(1)
        assert run.status != "suspended"
        await run.send("go", 1)
        assert await run == plans[-1]
        labels = "".join(plans[-1])
        assert sorted(EVENTS) == sorted(["end", *labels, *(f"begin {one}" for one in labels)])
        assert len(children_of(host)) == len(labels)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("call", [awaited, by_name, started])
@pytest.mark.parametrize(
    "plans",
    [
        [["ab", ""], ["", "ab"]],
        [["a", "b"], ["b", "a"]],
        [["", "ab"], ["ba", "cd"]],
        [["aab", ""], ["a", "aab"]],
        [["ab", ""], ["", "ab"], ["ab", "c"]],
    ],
    ids=str,
)
async def test_each_child_runs_once(plans, call):
    await retry_with(plans, call)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("call", [awaited, started])
@pytest.mark.parametrize(
    "plans",
    [[["b", ""], ["cb", ""]], [["b", "a"], ["c", "ab"]], [["b", ""], ["c", "b"], ["b", "dc"]]],
    ids=str,
)
async def test_a_request_id_keeps_new_work_out_of_a_failed_child(plans, call):
    async def with_id(agent, worker, label):
        return await call(agent, worker.options(request_id=f"work {label}"), label)

    await retry_with(plans, with_id)


@pytest.mark.parametrize("call", [awaited, started])
async def test_a_call_to_another_agent_leaves_a_failed_child_to_its_own_call(call):
    async def to_own_agent(agent, _, label):
        return await call(agent, agent.agents.get(Worker, label), label)

    await retry_with([["b", ""], ["cb", ""]], to_own_agent)


async def test_a_moved_child_that_a_step_retries_is_found_by_replays():
    async def wait(id_):
        return await HERE["runs"].get(id_)

    async def awaited_again_in_step(agent, worker, label):
        child = await agent.agents.runs.start(worker.work(label))
        with suppress(quorate.QuorateError):
            await child  # the error is handled, so only the step retries the child
        return await quorate.step(f"wait {label}", wait, child.id)

    await retry_with([["b", ""], ["", "b"]], awaited_again_in_step)


@pytest.mark.parametrize(("detached", "seconds"), [(True, 2), (True, 20), (False, 2)])
async def test_other_arguments_never_get_an_earlier_childs_result(detached, seconds, monkeypatch):
    labels = iter("ac")

    async def next_label():
        return next(labels)

    async def check():
        await quorate.sleep(1)
        await quorate.step("check", note, "check")

    async def body(agent, worker):
        label = await quorate.step("plan", next_label, undo=nothing)
        call = worker.options(detached=detached).work(label, seconds)
        result, _ = await asyncio.gather(call, check())
        await quorate.sleep(5)
        return result

    # An attached child can finish before its cancellation arrives.
    monkeypatch.setattr(Children, "cancel", lambda *_: None)
    FAILING["check"] = 1
    async with family(body) as (_, host, run):
        assert await ended(run) == "failed"
        await pause(5)
        await run.retry()
        await replay(host, 4)
        assert await run == "c"
        assert EVENTS.count("begin c") == 1


async def test_matching_by_position_alone_is_noticed(monkeypatch):
    monkeypatch.setattr(BodyScope, "_name_after_retry", lambda _, position, content: position)
    with pytest.raises(AssertionError):
        await retry_with([["ab", ""], ["", "ab"]], awaited)


async def test_a_child_that_two_calls_share_is_listed_once():
    async def body(agent, worker):
        for name in ("first", "second"):
            await quorate.step(name, worker.options(request_id="shared").work, "a")

    async with family(body) as (_, _, run):
        await run
        assert run.describe()["children"] == ["shared"]
