"""Stop, regenerate and edit, from Python and over both browser protocols."""

import asyncio

import pytest
from pydantic_ai import BinaryContent, ModelHTTPError
from pydantic_ai.messages import ModelRequest, UserPromptPart
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

import quorate
from quorate.ai import Chat
from quorate.hosts.ai.conversation import exchange
from quorate.hosts.ai.partial_answer import REPLACED, STOPPED, UNKNOWN
from quorate.hosts.ai.question_ids import digest
from quorate.hosts.ai.web import answer_runs
from quorate.hosts.runs.output import RunOutput
from tests.async_tests import run_test
from tests.hosts.ai.browsers import AgUi, Vercel
from tests.hosts.ai.models import ASKED, PAID, pay
from tests.hosts.ai.support import texts
from tests.hosts.ai.web_support import served
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

both_protocols = pytest.mark.parametrize("kind", [Vercel, AgUi])


async def ship(cents: int) -> None:
    await pause(100)


async def numbered(messages, info):
    ASKED.append([getattr(part, "content", "call") for one in messages for part in one.parts])
    if "poison" in ASKED[-1]:
        raise ModelHTTPError(400, "numbered")
    if ASKED[-1][-1] in ("pay", "ship"):
        yield {0: DeltaToolCall(ASKED[-1][-1], '{"cents": 5}')}
        return
    yield f"A{len(ASKED)}"
    await pause(5)
    yield "."


class Counter(Chat):
    model = FunctionModel(stream_function=numbered)
    tools = (pay, ship)


async def started(call):
    task = asyncio.ensure_future(call)
    await pause(1)
    return task


@pytest.mark.parametrize("failover", ["", "before", "after"])
async def test_stop_keeps_the_questions_and_the_text(failover):
    async with served(Vercel, Counter) as (cluster, chat, _):
        chat = chat.options(timeout=60, retry=30)
        runs = [await cluster.hosts["a"].runs.start(chat.say(text)) for text in "abc"]
        await pause(1)
        if failover == "before":
            await cluster.kill("b")
        for run in reversed(runs):
            await run.cancel(retry=30, timeout=30)
        await asyncio.gather(*runs, return_exceptions=True)
        if failover == "after":
            await cluster.kill("b")
        expected = ["a", f"A1\n\n{STOPPED}", "b", STOPPED, "c", STOPPED]
        assert await texts(chat) == expected
        await chat.say("d")
        assert ASKED[-1] == [*expected, "d"]


async def test_regenerate_and_edit_replace_all_that_follows():
    async with served(Vercel, Counter) as (cluster, chat, _):
        chat = chat.options(timeout=60, retry=30)
        await chat.say(["a", BinaryContent(b"image", media_type="image/png")])
        running = await started(chat.say("b"))
        assert (await chat.regenerate()).output == "A3." and ASKED[2] == ASKED[1]
        assert isinstance(running.exception(), quorate.Cancelled)
        editing = await started(chat.say("c", replaces=3))
        await cluster.kill("b")
        await editing
        assert (await texts(chat))[1:] == ["A1.", "c", "A5."]
        for number in (0, 2, 9, "x"):
            with pytest.raises(quorate.NotFound):
                await chat.regenerate(number)
        with pytest.raises(quorate.LimitExceeded):
            await chat.say("x" * 400_000, replaces=1)
        for _ in range(2):
            assert (await chat.options(request_id="again").regenerate(1)).output == "A6."
        assert ASKED[-1][0][1].data == b"image" and (await texts(chat))[1:] == ["A6."]


async def test_an_interrupted_call_outlasts_an_edit():
    async with served(Vercel, Counter) as (_, chat, browser):
        a = browser()
        posting = await started(a.post(a.body(a.message("ship"))))
        for text in "bc":
            await a.replace(a.message(text), "edit", text)
            assert ASKED[-1] == [REPLACED, "call", UNKNOWN.content, text]
        await posting
        assert UNKNOWN.content in (await texts(chat))[1]


@pytest.mark.heavy_combinations
@both_protocols
@pytest.mark.parametrize("reload", ["never", "during", "after", "of an earlier release"])
async def test_a_browser_replaces_once_for_each_action(kind, reload, monkeypatch):
    async with served(kind, Counter) as (cluster, chat, browser):
        a, c = browser(), browser("c")
        if reload == "of an earlier release":
            monkeypatch.setattr("quorate.hosts.ai.chat.with_run", lambda messages, *_: messages)
            monkeypatch.setattr(Chat, "_with_view", lambda self, event, *_: event)
        await a.post(a.body(a.message("first", "m0")))
        posting = await started(a.post(a.body(a.message("a"))))
        during = (await a.history())[2]["id"]
        await a.http.delete("/one/stream")
        await posting
        await a.post(a.body(a.message("later", "m2")))
        monkeypatch.undo()
        history = await a.history()
        assert "A2" in str(history[3]) and STOPPED in str(history[3:5])
        later = [message for message in history if message["role"] == "user"][-1]
        id_ = {"never": "m1", "during": during}.get(reload, history[2]["id"])
        actions = [("regenerate", "a"), ("regenerate", "a"), ("edit", "b"), ("edit", "a")]
        for number, (action, text) in enumerate(actions, 4):
            request = a.message(text, id_), action, str(number), history[-1]["id"]
            for frames in await asyncio.gather(a.replace(*request), c.replace(*request)):
                assert a.text(frames) == f"A{number}."
            assert ASKED[-1] == ["first", "A1.", text]
            history[-1] = (await a.history())[-1]
            if number == 4:
                await cluster.kill("b")
        for number, (action, text) in enumerate(actions, 4):  # late repeats
            assert (
                a.text(await c.replace(a.message(text, id_), action, str(number))) == f"A{number}."
            )
        assert await texts(chat) == ["first", "A1.", "a", "A7."]
        with pytest.raises(AssertionError, match="removed"):
            await a.replace(later, "regenerate", "stale")


@both_protocols
async def test_only_a_new_action_repeats_a_tool(kind):
    async with served(kind, Counter) as (_, chat, browser):
        a = browser()
        posting = await started(a.post(a.body(a.message("pay"))))
        await a.http.delete("/one/stream")
        await posting
        question = (await a.history())[0]
        for request_id, payments in (("continue", 1), ("continue", 1), ("new", 2), ("new", 2)):
            await a.replace(question, "regenerate", request_id)
            assert len(PAID) == payments and len(await chat.history()) == 3


@pytest.mark.parametrize(("text", "answers"), [("a", 3), ("pay", 2)])
async def test_without_a_key_only_an_answer_without_tools_is_regenerated_twice(text, answers):
    async with served(Vercel, Counter) as (_, _, browser):
        a = browser()
        await a.post(a.body(a.message(text)))
        for _ in range(2):
            await a.replace(a.message(text), "regenerate", "")
        assert ASKED.count([text]) == answers


async def test_ag_ui_edits_by_its_history_and_reconnects_with_a_new_run_id():
    async with served(AgUi, Counter) as (_, chat, browser):
        a = browser()
        await a.post(a.body(a.message("first", "m0")))
        first = await a.history()
        for number, text in enumerate("aabb"):
            await a.post(a.body(*first, a.message(text)) | {"runId": str(number)})
        assert await texts(chat) == ["first", "A1.", "b", "A3."]


async def test_a_rejected_question_stays_in_the_history_but_fails_no_later_one():
    async with served(Vercel, Counter) as (_, chat, _):
        with pytest.raises(ModelHTTPError):
            await chat.say("poison")
        await chat.say("a")
        assert (await texts(chat))[::2] == ["poison", "a"]


async def test_a_reused_id_and_a_repeat_without_its_run_remove_nothing():
    async with served(AgUi, Counter) as (cluster, chat, browser):
        a = browser()
        await a.post(a.body(a.message("a", "1")))
        await a.post(a.body(a.message("b", "2")))
        await a.post(a.body(*await a.history(), a.message("c", "1")))
        for run in await cluster.hosts["a"].runs.list("web-*"):
            await run.delete()
        with pytest.raises(AssertionError, match="answered"):
            await a.post(a.body(a.message("b", "2")))
        assert (await texts(chat))[::2] == ["a", "b", "c"]


class Moderated(Counter):
    @quorate.durable
    async def say(self, text):
        return await super().say(f"<{text}>")

    async def regenerate(self):
        raise NotImplementedError


async def test_the_buttons_go_through_the_say_of_a_subclass():
    async with served(Vercel, Moderated) as (_, chat, browser):
        a = browser()
        await a.post(a.body(a.message("a")))
        await a.replace(a.message("a"), "regenerate", "1")
        await a.replace(a.message("b"), "edit", "2")
        assert ASKED == [["<a>"], ["<a>"], ["<b>"]] and await texts(chat) == ["<b>", "A3."]


async def test_a_late_repeat_of_an_edit_without_a_key_repeats_no_tool():
    async with served(Vercel, Counter) as (_, chat, browser):
        a = browser()
        await a.post(a.body(a.message("a")))
        await a.replace(a.message("pay"), "edit", "")
        await a.post(a.body(a.message("later", "m2")))
        await a.replace(a.message("pay"), "edit", "")
        assert len(PAID) == 1 and "later" in await texts(chat)


async def test_a_question_that_waits_in_the_queue_is_regenerated_with_its_files():
    async with served(Vercel, Counter) as (cluster, chat, _):
        for text in ("a", ["b", BinaryContent(b"image", media_type="image/png")]):
            await cluster.hosts["a"].runs.start(chat.say(text))
        await pause(1)
        await chat.regenerate()
        assert ASKED[-1][:2] == ["a", "A1."] and ASKED[-1][2][1].data == b"image"


async def test_calls_that_race_with_a_replacement_lose_and_double_no_question():
    async with served(Vercel, Counter) as (_, chat, _):
        await chat.say("a")
        await asyncio.gather(chat.regenerate(1), chat.regenerate(1), return_exceptions=True)
        await asyncio.gather(chat.regenerate(1), chat.say("b"))
        assert sorted((await texts(chat))[::2]) == ["a", "b"]


async def test_a_page_from_before_the_upgrade_replaces_its_answer():
    async with served(Vercel, Counter) as (cluster, chat, browser):
        a, id_ = browser(), f"web-{digest('one', 'm1', ['a'])}-0"
        await (await cluster.hosts["a"].runs.start(chat.say("a"), request_id=id_))
        await a.replace(a.message("a"), "regenerate", "")
        assert await texts(chat) == ["a", "A2."]


async def test_history_is_complete_and_offers_the_newest():
    async with served(Vercel, Counter) as (_, chat, _):
        await chat.load([exchange([ModelRequest([UserPromptPart("q")])] * 1200)])
        assert len(await chat.history()) == len(await chat.history(newest=True)) == 1200
        assert [one.number for one in await chat.history(newest=True, limit=2)] == [1199, 1200]
        assert [one.number for one in await chat.history(after=1, limit=2)] == [2, 3]
        assert await chat.history(newest=True, limit=0) == []


def test_injected_bug_streamed_text_is_dropped(monkeypatch):
    monkeypatch.setattr(RunOutput, "items", lambda self: [])
    with pytest.raises(AssertionError):
        run_test(test_stop_keeps_the_questions_and_the_text, failover="")


def test_injected_bug_an_edit_erases_an_interrupted_call(monkeypatch):
    monkeypatch.setattr("quorate.hosts.ai.chat.has_unknown_outcome", lambda event: False)
    with pytest.raises(AssertionError):
        run_test(test_an_interrupted_call_outlasts_an_edit)


def test_injected_bug_a_continuation_forgets_its_request(monkeypatch):
    resume = answer_runs._continue_if_tools_ran
    monkeypatch.setattr(
        answer_runs, "_continue_if_tools_ran", lambda chat, run, _: resume(chat, run, None)
    )
    with pytest.raises(AssertionError, match="2 == 1"):
        run_test(test_only_a_new_action_repeats_a_tool, kind=Vercel)
