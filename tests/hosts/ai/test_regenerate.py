"""The AI SDK's `regenerate()` continues an answer that has called a tool."""

import asyncio

import pytest
from pydantic_ai import ModelHTTPError
from pydantic_ai.messages import UserPromptPart
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from quorate.ai import Chat
from quorate.hosts.ai.web import app
from tests.hosts.agents.runs.hosts import pause
from tests.hosts.ai.browsers import Vercel
from tests.hosts.ai.models import PAID, pay
from tests.hosts.ai.test_web import served
from tests.scenarios import run_scenario

AGAIN = {"trigger": "regenerate-message"}


def regenerated(*faults, question_between=False):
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
        async with served(Vercel, Shop) as (_, chat, browser):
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
            if question_between:
                await chat.say("Another")
                assert (await a.http.post("/", json=body)).status_code == 409
                return
            for frames in (*await asyncio.gather(a.post(body), c.post(body)), await a.post(body)):
                assert a.text(frames) == "Done."
            assert PAID == [5], "paid twice"
            assert [line.role for line in await chat.history()].count("user") == 1

    run_scenario(scenario())


@pytest.mark.parametrize("faults", ["error", "nonsense", "early error error stop"])
def test_a_regenerated_answer_repeats_no_tool(faults):
    regenerated(*faults.split())


def test_an_answer_is_not_continued_after_a_later_question():
    regenerated("error", question_between=True)


def test_asking_again_is_noticed(monkeypatch):
    async def never(chat, run):
        return False

    monkeypatch.setattr(app, "_retry_after_tools", never)
    with pytest.raises(AssertionError, match="paid twice"):
        regenerated("error")


def test_an_answer_that_was_stopped_at_an_approval_asks_for_it_again():
    async def scenario():
        async with served(Vercel) as (_, _, browser):
            a = browser()
            question = a.message('call pay {"cents": 1}')
            await a.post(a.body(question))
            await a.http.delete("/one/stream")
            await pause(1)
            (ask,) = a.approvals(await a.post(a.body(question) | AGAIN))
            await a.post(a.body(question, decide=[(ask, {"approved": True})]))
            assert PAID == [1]

    run_scenario(scenario())
