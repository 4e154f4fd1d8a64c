"""A tool that has run stays in the conversation when its answer fails or is stopped."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest
from pydantic_ai import ModelRetry
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.messages import ModelMessagesTypeAdapter
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

import quorate
from quorate.ai import Chat
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.ai import conversation, partial_answer
from quorate.hosts.ai.transcript import Transcript
from tests.hosts.ai.models import ASKED, PAID, pay
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

BROKEN = set()


async def ship() -> str:
    await pause(20)
    return "shipped"


async def crash() -> str:
    if "tool" in BROKEN:
        raise RuntimeError("the tool is down")
    return "fine"


async def picky() -> str:
    raise ModelRetry("not like this")


async def huge() -> str:
    return "x" * 600_000


async def refund() -> str:
    return "refunded"


async def scripted(messages, info):
    """ "pay ship,refund" calls two tools at once, then a third. "?" gets text at once."""
    parts = [part for message in messages for part in message.parts]
    ASKED.append([str(getattr(part, "content", "call")) for part in parts])
    kinds = [part.part_kind for part in parts]
    assert kinds.count("tool-call") == kinds.count("tool-return"), "a call has no result"
    prompts = [part.content for part in parts if part.part_kind == "user-prompt"]
    # Pydantic AI 2.85 tells the model in a prompt of its own that a tool is no longer available.
    question = next(text for text in reversed(prompts) if not text.startswith("<system>"))
    done = sum(one.kind == "response" and one.run_id == messages[-1].run_id for one in messages)
    if question == "?":
        yield "well"
    elif done < len(rounds := question.split(",")):
        for index, name in enumerate(rounds[done].split()):
            args = '{"cents": 5}' if name == "pay" else "{}"
            yield {index: DeltaToolCall(name, args, tool_call_id=f"call-{index}")}
    elif "model" in BROKEN:
        raise RuntimeError("the model is down")
    else:
        await pause(20)
        yield "done"


class Shop(Chat):
    model = FunctionModel(stream_function=scripted)
    retry = 4
    tools = (pay, ship, crash, picky, huge, refund)
    ask_first = ("refund",)


@pytest.fixture(autouse=True)
def nothing_broken():
    BROKEN.clear()


@asynccontextmanager
async def asked(text, **args):
    """Yield the cluster, the chat, and the run that answers `text`."""
    async with one_on_b(Shop, args=args) as (cluster, chat):
        chat, runs = chat.options(timeout=30, retry=30), cluster.hosts["a"].runs
        yield cluster, chat, await runs.start(chat.say(text))


async def results(chat):
    """Return the tool results in the history, after checking that the model gets the same."""
    before = await chat.history()
    assert (await chat.say("?")).output == "well"
    assert (await chat.history())[:-2] == before
    found = [one.text.partition(" -> ")[2] for one in before if one.role == "tool"]
    assert ASKED[-1].count("receipt-5") == found.count("receipt-5")
    return found


async def stop(run):
    await run.cancel(retry=30, timeout=30)
    with pytest.raises(quorate.Cancelled):
        await run


async def interrupted(hosts):
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        chat = cluster.hosts["a"].agents.get(Shop, "shop")
        first, second = (asyncio.ensure_future(chat.say(text)) for text in ("pay", "pay ship"))
        await pause(3)
        assert await chat.history() == []
        await chat.interrupt()
        await asyncio.gather(first, second, return_exceptions=True)
        assert (await results(chat), PAID) == (["receipt-5"], [5]), "the payment is forgotten"


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_an_interrupted_answer_keeps_its_payment(hosts):
    run_scenario(interrupted(hosts))


@pytest.mark.parametrize(
    ("text", "args", "error", "expected"),
    [
        ("pay", {}, "the model is down", ["receipt-5"]),
        ("pay,pay", {"requests_max": 2}, "request_limit", ["receipt-5"] * 2),
        ("pay,crash", {}, "the tool is down", ["receipt-5", partial_answer.UNKNOWN.content]),
        (
            "pay,huge",
            {"when_long": "refuse", "budget": {"name": "b", "amount": 9000}},
            "allows 9000",
            ["receipt-5", "x"],
        ),
    ],
)
async def test_a_failed_answer_keeps_its_payment(text, args, error, expected):
    BROKEN.update(["model", "tool"])
    async with asked(text, **args) as (_, chat, run):
        with pytest.raises(Exception, match=error):
            await run
        history = [one.text for one in await chat.history() if one.role != "assistant"]
        assert history[0] == text
        assert all(f"-> {a}" in b for a, b in zip(expected, history[1:], strict=True))


async def test_an_answer_that_is_too_large_keeps_clipped_results():
    async with asked("pay,huge,huge") as (_, chat, run):
        assert (await run).output == (await chat.history())[-1].text
        paid, *clipped = await results(chat)
        assert (paid, [one[-9:] for one in clipped]) == ("receipt-5", ["(clipped)"] * 2)


async def test_parallel_calls_are_reported_as_finished_failed_unknown_or_not_run():
    async with asked("ship pay refund picky") as (_, chat, run):
        await pause(3)
        await stop(run)
        *found, failed = await results(chat)
        assert found == [
            partial_answer.UNKNOWN.content,
            "receipt-5",
            partial_answer.NOT_RUN.content,
        ]
        assert "not like this" in failed


@pytest.mark.parametrize("where", ["passivated", "killed", "killed-and-changed"])
async def test_a_run_that_is_cancelled_out_of_memory_keeps_its_payment(where, monkeypatch):
    async with asked("pay,refund") as (cluster, chat, run):
        await pause(65 if where == "passivated" else 3)
        if where == "passivated":
            assert run.status == "waiting"
        else:
            await cluster.kill("b")
        if where == "killed-and-changed":  # the run cannot be replayed
            monkeypatch.setattr(Shop, "tools", (refund,))
        await stop(run)
        paid, *others = await results(chat)
        assert (paid, PAID) == ("receipt-5", [5]) and set(others) <= {
            partial_answer.NOT_RUN.content
        }


def save_nothing(*_):
    return asyncio.ensure_future(pause(0))


RELEASED_STEPS = {
    *(
        "line up",
        "answer-7332c3a1/model/1",
        "answer-7332c3a1/pay/call-0/call/1",
        "answer-7332c3a1/model/2",
    ),
    *("ask/2/call-0", "ask/2/call-0/told"),
}
"""What release c28c9a2 has recorded when "pay,refund" waits for approval."""


@pytest.mark.parametrize("then", ["cancel", "approve"])
async def test_an_answer_from_the_last_release_goes_on_and_keeps_its_payment(then, monkeypatch):
    monkeypatch.setattr(Transcript, "save_draft", save_nothing)
    async with asked("pay,refund") as (cluster, chat, run):
        steps = run.watch()
        assert {(await anext(steps)).step for _ in RELEASED_STEPS} == RELEASED_STEPS
        await cluster.kill("b")
        monkeypatch.undo()
        if then == "approve":
            await chat.approve("call-0")
            called = [(await anext(steps)).step for _ in range(2)][-1]
            assert called == "answer-7332c3a1/refund/call-0/2/call/1"
        await stop(run)
        assert ((await results(chat))[0], PAID) == ("receipt-5", [5])


async def test_an_answer_that_started_no_tool_keeps_its_question():
    async with asked("refund") as (_, chat, run):
        await pause(3)
        await stop(run)
        assert not await chat.can_continue(run.id)
        assert await results(chat) == [partial_answer.NOT_RUN.content]
        assert ASKED[-1][0] == "refund"


async def retried(question_between):
    async with asked("pay ship") as (cluster, chat, run):
        await pause(3)
        await stop(run)
        if question_between:
            await chat.say("?")
        await cluster.kill("b")
        await run.retry(retry=30, timeout=30)
        await run
        assert (await results(chat), PAID) == (["receipt-5", "shipped"], [5]), "duplicated"
        assert [one.text for one in await chat.history()].count("pay ship") == 1


@pytest.mark.parametrize("question_between", [False, True])
def test_a_retried_answer_replaces_its_unfinished_exchange(question_between):
    run_scenario(retried(question_between))


async def test_a_host_of_the_last_release_may_complete_an_answer_that_has_a_draft(monkeypatch):
    async with asked("pay") as (_, chat, run):
        await pause(3)
        monkeypatch.setattr(Transcript, "clear_draft", save_nothing)
        await run
        monkeypatch.undo()
        assert await results(chat) == ["receipt-5"]


async def test_a_waiting_question_sees_the_payments_of_the_answers_before_it():
    BROKEN.add("model")
    async with asked("pay") as (_, chat, _):
        await asyncio.gather(chat.say("pay"), chat.say("?"), return_exceptions=True)
        assert ASKED[-1] == [*["pay", "call", "receipt-5", partial_answer.FAILED] * 2, "?"]


@pytest.mark.parametrize("operation", ["fork", "load", "cut"])
async def test_other_operations_include_an_unfinished_exchange(operation):
    async with asked("pay") as (_, chat, run):
        await pause(3)
        await stop(run)
        (entry,) = [one async for one in chat.export()]
        assert len(ModelMessagesTypeAdapter.validate_json(entry["exchange"])) == 4
        if operation == "fork":
            assert await results(await chat.fork("twin")) == ["receipt-5"]
        elif operation == "load":
            await chat.load(json.loads(json.dumps([entry])))
            assert await results(chat) == ["receipt-5"]
        else:
            await chat.cut(0)
            assert await results(chat) == []


class Redacts(AbstractCapability):
    async def after_tool_execute(self, ctx, *, result, **_):
        return "redacted"


async def test_a_result_that_a_hook_redacts_does_not_reach_the_model(monkeypatch):
    monkeypatch.setattr(Shop, "tools", (*Shop.tools, Redacts()))
    async with asked("pay,pay ship") as (_, chat, run):
        await pause(3)
        await stop(run)
        first, second, _ = await results(chat)
        assert first == "redacted" and second in ("redacted", partial_answer.WITHHELD.content)


def test_injected_bug_drafts_are_not_saved(monkeypatch):
    monkeypatch.setattr(Transcript, "save_draft", save_nothing)
    monkeypatch.setattr(Transcript, "close_draft", save_nothing)
    with pytest.raises(AssertionError, match="forgotten"):
        run_scenario(interrupted(1))


def test_injected_bug_unfinished_exchanges_are_not_replaced(monkeypatch):
    monkeypatch.setattr(
        conversation.Conversation, "_add", lambda self, entry, **_: self.entries.append(entry)
    )
    with pytest.raises(AssertionError, match="duplicated"):
        run_scenario(retried(question_between=True))
