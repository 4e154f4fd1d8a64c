"""Reasons, edits and competing decisions on tool calls, in virtual time."""

import asyncio
from typing import Literal

import pytest
from pydantic import BaseModel, Field
from pydantic_ai.messages import ToolReturnPart
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

import quorate
from quorate import ai
from quorate.hosts.ai.approvals import Approvals
from quorate.hosts.ai.schemas import misfit
from quorate.hosts.runs.local_runs import IN_MEMORY_S
from tests.hosts.ai.models import ASKED, PAID, PARROT, pay
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

PAY = 'call pay {"cents": 500}'


class Shop(ai.Chat):
    model = PARROT
    tools = (pay,)
    ask_first = ("pay",)


async def asking(cluster, chat, text=PAY):
    """Return a run, its events and its first approval request."""
    run = await cluster.hosts["a"].runs.start(chat.say(text))
    events = ai.events_of(run)
    while not isinstance(event := await anext(events), ai.ApprovalRequest):
        pass
    return run, events, event


async def test_an_edit_is_validated_and_recorded_as_what_ran():
    async with one_on_b(Shop) as (cluster, chat):
        _, events, ask = await asking(cluster, chat)
        assert (ask.tool, ask.args) == ("pay", {"cents": 500})
        await cluster.kill("b")
        chat = chat.options(timeout=15, retry=20)
        for bad in (
            {"args": {"cents": "many"}},
            {"args": {}},
            {"args": {"cents": 1, "tip": 1}},
            {"args": [1]},
            {"ok": False, "args": {"cents": 1}},
            {"reason": 3},
        ):
            with pytest.raises(quorate.UsageError):
                await chat.approve(ask.call_id, **bad)
        await chat.approve(ask.call_id, args={"cents": 5})
        decision, result, *_ = [event async for event in events]
        assert decision == ai.ApprovalDecision(ask.call_id, True, "", {"cents": 5})
        assert (result.content, PAID) == ("receipt-5", [5])
        assert (await chat.history())[1].text == 'pay({"cents":5}) -> receipt-5'


async def test_the_model_sees_the_reason_for_a_denial_and_the_other_decision_is_reported():
    async with one_on_b(Shop) as (cluster, chat):
        run, _, ask = await asking(cluster, chat)
        won, lost = await asyncio.gather(
            chat.approve(ask.call_id, False, reason="too dear"),
            chat.approve(ask.call_id),
            return_exceptions=True,
        )
        assert won is None and isinstance(lost, quorate.NotFound)
        await run
        assert "too dear" in ASKED[-1][-1] and not PAID


async def after_a_half_done_denial(monkeypatch):
    """The denial reaches the run, and then its turn is rolled back, as by a crash."""
    send = Approvals._send

    async def send_and_fail(self, ask, letter):
        await send(self, ask, letter)
        if letter is False:
            raise RuntimeError

    monkeypatch.setattr(Approvals, "_send", send_and_fail)
    async with one_on_b(Shop) as (cluster, chat):
        _, _, ask = await asking(cluster, chat, f"{PAY};{PAY}")
        outcomes = await asyncio.gather(
            chat.approve(ask.call_id, False), chat.approve(ask.call_id), return_exceptions=True
        )
        assert "already denied" in str(outcomes[1])
        assert len(await chat.approvals()) == 1 and not PAID


def test_a_decision_that_was_not_confirmed_still_wins(monkeypatch):
    run_scenario(after_a_half_done_denial(monkeypatch))


def test_injected_bug_the_loser_is_not_notified(monkeypatch):
    async def mine(self, ask):
        return True

    monkeypatch.setattr(Approvals, "_winner", mine)
    with pytest.raises(AssertionError):
        run_scenario(after_a_half_done_denial(monkeypatch))


async def insisting(messages, info):
    results = [p for m in messages for p in m.parts if isinstance(p, ToolReturnPart)]
    call = DeltaToolCall("pay", f'{{"cents": {len(results)}}}', tool_call_id="same")
    yield {0: call} if len(results) < 2 else "done"


class Insisting(Shop):
    model = FunctionModel(stream_function=insisting)
    approve_within_s = 2


@pytest.mark.parametrize("early_s", [0.03, 0.01, 0.005, 0.0, -0.003])
async def test_an_approval_at_the_deadline_applies_to_its_own_call_or_is_refused(early_s):
    async with one_on_b(Insisting) as (cluster, chat):
        run, events, ask = await asking(cluster, chat)
        await pause(2 - early_s)
        waiting = await chat.approvals()
        [error] = await asyncio.gather(chat.approve(ask.call_id), return_exceptions=True)
        await run
        assert ([] if error else [waiting[0].args["cents"]]) == PAID
        assert sum([one.kind == "approval_decision" async for one in events]) == 2


@pytest.mark.parametrize("when", ["waiting", "before", "killed"])
async def test_a_later_question_denies_a_waiting_call(when):
    async with one_on_b(Shop, args={"when_unapproved": "deny"}) as (cluster, chat):
        if when == "before":
            run = await cluster.hosts["a"].runs.start(chat.say(PAY))
        else:
            run, _, _ = await asking(cluster, chat)
            await pause(IN_MEMORY_S + 5 if when == "waiting" else 0)
        if when == "killed":
            await cluster.kill("b")
        assert (await chat.options(timeout=30, retry=20).say("no")).output == "re no"
        assert "new message" in (await run).output and not PAID


async def test_by_default_a_later_question_waits():
    async with one_on_b(Shop) as (cluster, chat):
        _, _, ask = await asking(cluster, chat)
        later = await cluster.hosts["a"].runs.start(chat.say("next"))
        await pause(10)
        await chat.approve(ask.call_id)
        assert ((await later).output, PAID) == ("re next", [500])


class Item(BaseModel):
    size: Literal["s", "m"]
    count: int = Field(1, gt=0)


class Order(BaseModel):
    items: list[Item]
    tip: float | None = None


@pytest.mark.parametrize(
    ("args", "why"),
    [
        ({"items": [{"size": "s"}], "tip": 1}, ""),
        ({"items": [], "tip": None}, ""),
        ({"items": [{"size": "x"}]}, "args['items'][0]['size'] must be one of"),
        ({"items": [{"size": "s", "count": 0}]}, "must be above 0"),
        ({"items": [], "tip": True}, "must be of type number"),
        ({"items": [{}]}, "needs 'size'"),
    ],
)
def test_a_misfit_names_its_place(args, why):
    found = misfit(args, Order.model_json_schema())
    assert why in found and bool(why) == bool(found)
