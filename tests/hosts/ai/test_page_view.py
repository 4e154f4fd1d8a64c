"""What a page gets for large, open, redacted and older answers. `test_reload.py` draws the rest."""

import asyncio
import json

import pytest
from pydantic_ai import BinaryContent, Tool
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from quorate import ai
from quorate.hosts.ai import answer_view, event_writer
from quorate.hosts.ai.question_ids import PRIVATE, VIEW
from quorate.hosts.ai.web.vercel import Vercel as VercelProtocol
from tests.async_tests import run_test
from tests.hosts.ai.browsers import AgUi, Vercel
from tests.hosts.ai.models import ASKED, pay
from tests.hosts.ai.web_support import Parrot, served
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

both_protocols = pytest.mark.parametrize("kind", [Vercel, AgUi])


async def rows(count: int) -> dict:
    return {"rows": [f"{number:08}" * 12 for number in range(count)]}


async def respond(messages, info):
    last = messages[-1].parts[-1]
    ASKED.append(last.content)
    if last.part_kind == "user-prompt" and last.content[:5] == "rows ":
        for index, count in enumerate(last.content.split()[1:]):
            yield {index: DeltaToolCall("rows", f'{{"count": {count}}}')}
    elif last.content == "pay":
        yield {0: DeltaToolCall("pay", '{"cents"', tool_call_id=f"call-{len(ASKED)}")}
        await pause(1)
        if len(ASKED) == 1:
            raise ConnectionError
        yield {0: DeltaToolCall(json_args=": 1234}")}
    else:
        await pause(1)
        yield "A plain answer. " * 100


class Clerk(ai.Chat):
    model = FunctionModel(stream_function=respond)
    tools = (rows, pay)


def streamed_message(frames):
    events = [f"data: {json.dumps(event)}" for _, event in frames if event["type"] != "[DONE]"]
    return VercelProtocol.messages(events)[0]


@pytest.mark.heavy_if(lambda counts: len(counts) > 5)
@pytest.mark.parametrize(
    ("counts", "whole"),
    [([600], 1), ([7000], 1), ([30_000], 0), ([3000] * 5, 2), ([600] * 25, 13)],
)
async def test_both_views_shorten_large_results_alike(counts, whole):
    async with served(Vercel, Clerk) as (_, _, browser):
        a = browser()
        frames = await a.post(a.body(a.message(" ".join(["rows", *map(str, counts)]))))
        _, answer = await a.history()
        assert answer == streamed_message(frames), "the views differ"
        outputs = [part["output"] for part in answer["parts"] if "output" in part]
        assert len(outputs) == len(counts)
        assert sum(isinstance(output, dict) for output in outputs) == whole


def test_injected_bug_a_view_without_a_budget(monkeypatch):
    monkeypatch.setattr(answer_view.PageBudget, "_take", lambda *_, **__: True)
    with pytest.raises(AssertionError, match="the views differ"):
        run_test(test_both_views_shorten_large_results_alike, counts=[3000] * 5, whole=2)


async def test_a_view_does_not_repeat_the_values_of_its_exchange():
    async with served(Vercel, Clerk) as (_, chat, browser):
        a = browser()
        await a.post(a.body(a.message("rows 600")))
        (entry,) = [entry async for entry in chat.export()]
        assert len(json.dumps(json.loads(entry["exchange"])[0]["metadata"][PRIVATE][VIEW])) < 1000
        copy = await chat.fork("copy")
        assert await browser("c", copy.name).history() == await a.history()
        await chat.cut(1)
        assert len(await a.history()) == 1
        assert "rows" not in str([entry async for entry in chat.export()]).replace("rows 600", "")


@both_protocols
async def test_an_exchange_of_an_earlier_release_is_one_answer(kind, monkeypatch):
    monkeypatch.setattr("quorate.hosts.ai.chat.with_run", lambda messages, *_: messages)
    monkeypatch.setattr(ai.Chat, "_with_view", lambda self, event, *_: event)
    async with served(kind, Clerk) as (_, chat, browser):
        await chat.say("rows 2")
        question, *answer = await browser().history()
        assert question["id"].startswith("kept:") and "rows 2" in str(question)
        roles = ["assistant"] if kind is Vercel else ["assistant", "tool", "assistant"]
        assert [message["role"] for message in answer] == roles
        assert "00000001" in str(answer) and "A plain answer." in str(answer)


@both_protocols
async def test_an_open_question_is_whole_after_a_reload(kind):
    async with served(kind, Clerk) as (_, chat, browser):
        a = browser()
        question = a.message("x" * 5000, url="data:image/png;base64,aGVsbG8=")
        posting = asyncio.ensure_future(a.post(a.body(question)))
        await pause(0.3)
        content = ["y" * 5000, BinaryContent(b"hello", media_type="image/png")]
        queued = asyncio.ensure_future(chat.say(content))
        await pause(0.3)
        first, second = await browser("c").history()
        assert first == question and "y" * 5000 in str(second) and "aGVsbG8=" in str(second)
        await asyncio.gather(posting, queued)
        assert (await a.history())[0] == question


@pytest.mark.parametrize("name", ["report.png", "facade", None])
async def test_the_name_of_a_file_reaches_the_model(name):
    async with served(Vercel, Clerk) as (_, chat, _):
        await chat.say(["Look", BinaryContent(b"hello", media_type="image/png", identifier=name)])
        names = [f"The next file is {name!r}."] if name else []
        assert ASKED[-1][:-1] == ["Look", *names]


async def test_only_the_newest_page_message_stays_beside_the_conversation():
    class Counting(Clerk):
        async def page_messages(self):
            return len(await self.state.keys("chat.message/"))

    async with served(Vercel, Counting) as (_, chat, browser):
        a = browser()
        for number in range(3):
            await a.post(a.body(a.message("hi", f"m{number}") | {"metadata": "x" * 10**number}))
        await a.post(a.body(a.message("hi", "large") | {"metadata": "x" * 100_000}))
        assert await chat.page_messages() == 1
        questions = (await a.history())[::2]
        assert [message["metadata"] for message in questions[:3]] == ["x", "x" * 10, "x" * 100]
        assert questions[3]["id"] == "large"


async def test_arguments_stream_to_a_page_and_change_no_typed_event():
    async with served(Vercel, Clerk) as (cluster, _, browser):
        a = browser()
        frames = await a.post(a.body(a.message("pay")))
        deltas = [event["inputTextDelta"] for _, event in frames if "inputTextDelta" in event]
        assert deltas == ['{"cents"', '{"cents"', ": 1234}"]
        (run,) = await cluster.hosts["a"].runs.list("web-*")
        events = ai.events_of(run)
        kinds = [event.kind async for event in events]
        assert kinds == ["tool_call", "tool_result", "text", "end"] and events.cursor == 3
        # A reader of an earlier release counts the events that it knows.
        stored = [piece async for piece in run.pieces(channel="events") if type(piece) is dict]
        assert {piece["kind"] for piece in stored} == {"tool_call", "tool_result", "text"}


class Redact(AbstractCapability):
    async def after_model_request(self, ctx, *, request_context, response):
        for call in response.tool_calls:
            call.args = {"cents": 0}
        return response


async def test_arguments_that_a_hook_redacts_are_not_streamed():
    class Careful(Clerk):
        tools = (pay, Redact())

    async with served(Vercel, Careful) as (_, _, browser):
        a = browser()
        assert ": 1234" not in str(await a.post(a.body(a.message("pay")))), "they were shown"


def test_injected_bug_arguments_stream_past_a_hook(monkeypatch):
    monkeypatch.setattr(event_writer, "REDACTING_HOOKS", ())
    with pytest.raises(AssertionError, match="they were shown"):
        run_test(test_arguments_that_a_hook_redacts_are_not_streamed)


async def test_text_that_a_hook_redacts_is_not_kept():
    class Scrub(AbstractCapability):
        async def after_model_request(self, ctx, *, request_context, response):
            response.parts[0].content = "***"
            return response

    class Careful(Clerk):
        tools = (Scrub(),)

    async with served(Vercel, Careful) as (_, chat, browser):
        await chat.say("hi")
        kept = str([await browser().history(), [entry async for entry in chat.export()]])
        assert "***" in kept and "plain answer" not in kept


async def test_large_results_clip_no_question_and_hold_up_no_later_call():
    async def respond(messages, info):
        if len(messages) == 1:
            yield {
                n: DeltaToolCall("rows", f'{{"count": {c}}}') for n, c in enumerate([7900, 3000])
            }
        elif len(messages) == 3:
            yield {0: DeltaToolCall("note", json.dumps({"text": "n" * 20_000}))}
        else:
            yield {0: DeltaToolCall("final_result", json.dumps({"response": ["o" * 20_000]}))}

    async def note(text: str) -> None:
        pass

    class Busy(ai.Chat):
        model = FunctionModel(stream_function=respond)
        tools = (rows, note)
        ask_first = ("note",)
        output = list[str]

    async with served(Vercel, Busy) as (_, chat, browser):
        a = browser()
        question = a.message("q" * 40_000)
        (ask,) = a.approvals(await a.post(a.body(question)))
        frames = await a.post(a.body(question, decide=[(ask, {"approved": True})]))
        stored_question, answer = await a.history()
        assert stored_question == question and (await chat.history())[0].text == "q" * 40_000
        (output,) = (part["data"] for part in answer["parts"] if "data" in part)
        assert output == ["o" * 20_000] and "o" * 20_000 in str(frames)


@pytest.mark.parametrize("metadata", ["[" * 230 + "]" * 230, "[" * 600 + "]" * 600, '"\\ud83d"'])
async def test_metadata_that_cannot_be_stored_damages_no_chat(metadata):
    async with served(Vercel, Clerk) as (_, _, browser):
        a = browser()
        body = json.dumps(a.body(a.message("rows 1") | {"metadata": "M"})).replace('"M"', metadata)
        headers = {"content-type": "application/json"}
        assert "plain answer" in (await a.http.post("/", content=body, headers=headers)).text
        assert (await a.history())[0]["id"] == "m1"


async def test_a_replay_without_a_tool_leaves_no_result_of_it(monkeypatch):
    class Asking(Parrot):
        ask_first = ()
        tools = (Tool(pay, requires_approval=True),)

    async with served(Vercel, Asking) as (cluster, chat, browser):
        a = browser()
        question = a.message('call pay {"cents": 1}')
        (ask,) = a.approvals(await a.post(a.body(question)))
        for host, tools in (("c", (rows,)), ("a", Asking.tools)):
            monkeypatch.setattr(Asking, "tools", tools)
            await cluster.hosts["a"].agents.move(chat.name, host)
            if host == "c":
                await chat.approve((await chat.approvals())[0].call_id)
                await pause(5)
                await pause(5)
        await a.post(a.body(question, decide=[(ask, {"approved": True})]))
        call = (await a.history())[1]["parts"][1]
        assert (call["state"], call["output"]) == ("output-available", "receipt-1")
