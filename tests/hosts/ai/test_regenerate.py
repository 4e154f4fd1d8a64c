"""The AI SDK's `regenerate()` continues an answer that has called a tool."""

import asyncio

import pytest
from pydantic_ai import ModelHTTPError
from pydantic_ai.messages import UserPromptPart
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from quorate.ai import Chat
from quorate.hosts.ai.web import answer_runs
from quorate.hosts.runs.rows import STEPS
from tests.hosts.ai.browsers import Vercel
from tests.hosts.ai.models import PAID, pay
from tests.hosts.ai.web_support import served
from tests.hosts.runs.hosts import pause
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

AGAIN = {"trigger": "regenerate-message"}


def regenerated(*faults, change=None):
    fault = None

    async def respond(messages, info):
        if fault != "early" and isinstance(messages[-1].parts[-1], UserPromptPart):
            yield {0: DeltaToolCall("pay", '{"cents": 5}')}
        elif fault == "nonsense":
            yield {0: DeltaToolCall("unknown", "{}")}
        elif fault:
            yield "Half"
            await pause(100 if fault == "stop" else 0.5)
            raise ModelHTTPError(402, "model")
        else:
            await pause(2)
            yield "Done."

    class Shop(Chat):
        model = FunctionModel(stream_function=respond)
        tools = (pay,)

    async def scenario():
        nonlocal fault
        async with served(Vercel, Shop) as (cluster, chat, browser):
            a, c = browser(), browser("c")
            body = a.body(a.message("Buy"))
            for fault in faults:
                posting = asyncio.ensure_future(a.post(body))
                await pause(3)
                await c.http.delete("/one/stream")
                ending = "abort" if fault == "stop" else "error"
                assert ending in [event["type"] for _, event in await posting]
                body = body | AGAIN
            fault = None
            if change:
                await change(chat)
                assert (await a.http.post("/", json=body)).status_code == 409
                return
            for frames in (*await asyncio.gather(a.post(body), c.post(body)), await a.post(body)):
                assert a.text(frames) == "Done."
            assert PAID == [5], "paid twice"
            assert [line.role for line in await chat.history()].count("user") == 1
            rows = cluster.hosts["a"].runtime.group.machine.kv_range(ns=STEPS)
            assert not [row for row in rows if "list " in row.key], "a run copied the conversation"

    run_scenario(scenario())


@pytest.mark.parametrize("faults", ["error", "nonsense", "early error error stop"])
def test_a_regenerated_answer_repeats_no_tool(faults):
    regenerated(*faults.split())


def test_a_run_does_not_record_the_events_that_it_reads():
    regenerated("early")  # the case in which an answer's run reads events from the log


CHANGES = {
    "question": lambda chat: chat.say("Another"),
    "cut": lambda chat: chat.cut(0),
    "load": lambda chat: chat.load([{"note": "Forget it.", "covers": 1, "summary": ""}]),
}


@pytest.mark.parametrize("change", CHANGES)
def test_an_answer_is_not_continued_after_the_conversation_has_changed(change):
    regenerated("error", change=CHANGES[change])


def test_continuing_after_a_load_is_noticed(monkeypatch):
    async def can_continue(self, run):
        return True

    monkeypatch.setattr(Chat, "can_continue", can_continue)
    with pytest.raises(AssertionError, match="409"):
        regenerated("error", change=CHANGES["load"])


def regenerate_after_stop(tool_s, *, raises=False, **settings):
    """Stop an answer after 2 s, and return the response to an immediate `regenerate()`."""
    responses = []

    async def charge() -> str:
        PAID.append(5)
        await pause(tool_s)
        if raises:
            raise ConnectionError
        return "charged"

    async def respond(messages, info):
        if isinstance(messages[-1].parts[-1], UserPromptPart):
            yield {0: DeltaToolCall("charge", "{}")}
        else:
            await pause(5)
            yield "Done."

    class Shop(Chat):
        model = FunctionModel(stream_function=respond)
        tools = (charge,)

    async def scenario():
        async with served(Vercel, Shop) as (_, chat, browser):
            a = browser()
            body = a.body(a.message("Buy"))
            posting = asyncio.ensure_future(a.post(body))
            await pause(2)
            await chat.configure(**settings)
            await a.http.delete("/one/stream")
            responses.append(await a.http.post("/", json=body | AGAIN))
            await posting

    run_scenario(scenario())
    assert PAID == [5], "paid twice"
    return responses[0]


@pytest.mark.parametrize(("tool_s", "raises"), [(5, False), (0, True)])
def test_a_call_with_an_unknown_outcome_is_not_repeated(tool_s, raises, monkeypatch):
    assert regenerate_after_stop(tool_s, raises=raises).status_code == 409
    PAID.clear()
    monkeypatch.setattr("quorate.hosts.ai.chat.has_unknown_outcome", lambda draft: False)
    with pytest.raises(AssertionError, match="paid twice"):
        regenerate_after_stop(tool_s, raises=raises)


@pytest.mark.parametrize("has_bug", [False, True])
def test_an_answer_continues_straight_after_a_stop(has_bug, monkeypatch):
    if has_bug:
        monkeypatch.setattr(answer_runs, "STOP_WAIT_S", 0)
    assert ("Done." in regenerate_after_stop(0).text) != has_bug


def test_a_continued_answer_uses_the_configured_model():
    text = regenerate_after_stop(0, model="test").text
    assert '"finishReason":"stop"' in text
    assert "Done." not in text


def test_asking_again_is_noticed(monkeypatch):
    async def never(*_):
        return False

    monkeypatch.setattr(answer_runs, "_continue_if_tools_ran", never)
    with pytest.raises(AssertionError, match="paid twice"):
        regenerated("error")


async def test_an_answer_that_was_stopped_at_an_approval_asks_for_it_again():
    async with served(Vercel) as (_, _, browser):
        a = browser()
        question = a.message('call pay {"cents": 1}')
        await a.post(a.body(question))
        await a.http.delete("/one/stream")
        await pause(1)
        (ask,) = a.approvals(await a.post(a.body(question) | AGAIN))
        await a.post(a.body(question, decide=[(ask, {"approved": True})]))
        assert PAID == [1]
