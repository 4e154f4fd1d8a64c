"""A conversation goes on whichever limit it reaches, and a question that never fits fails alone."""

import asyncio
import random

import pytest
from pydantic_ai.exceptions import ModelHTTPError
from pydantic_ai.messages import ModelRequest, ModelResponse, TextPart, UserPromptPart
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

import quorate
from quorate.ai import Chat
from quorate.hosts.agents.state.keys import NAMESPACE as STATE
from quorate.hosts.ai import context_trimming, stream_errors
from quorate.hosts.ai.conversation import Conversation, exchange
from quorate.hosts.ai.state_quota import Room
from quorate.hosts.runs.retention import PARTS
from quorate.hosts.runs.rows import RUNS
from quorate.hosts.runs.run_purger import RunPurger
from tests.hosts.ai.models import ASKED, PAID
from tests.hosts.ai.support import LLAMA_CPP, WINDOW_CHARS, Small, streamed, summary
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow


class Cramped(Small):
    state_bytes_max = 20_000


async def outgrow(rule):
    async with one_on_b(Small, args={"when_long": rule}) as (_, chat):
        for letter in "abcdefg":
            assert (await chat.say(letter * 300)).output == "ok"
        assert ("in short" in ASKED[-1][0]) == (rule == "summarise")
        history = await chat.history()
        assert [one.text[0] for one in history if one.role == "user"] == list("abcdefg")
        context = ASKED[-1]
        with pytest.raises(quorate.LimitExceeded, match="does not fit one request"):
            await chat.say("x" * 2000)
        assert await chat.history() == history
        await chat.say("?")
        assert ASKED[-1] == [*context, "ok", "?"]


@pytest.mark.parametrize("rule", ["summarise", "cut"])
def test_a_conversation_outgrows_the_window(rule):
    run_scenario(outgrow(rule))


def test_injected_bug_a_full_window_is_not_recognised(monkeypatch):
    monkeypatch.setattr(context_trimming, "is_too_large", lambda _: False)
    with pytest.raises(quorate.AgentError, match="context size"):
        run_scenario(outgrow("cut"))


async def test_the_rule_refuse_holds_for_the_window():
    async with one_on_b(Small, args={"when_long": "refuse"}) as (_, chat):
        await chat.say("a" * 600)
        with pytest.raises(quorate.LimitExceeded, match="cut it, or set when_long"):
            await chat.say("b" * 600)
        await chat.configure(when_long="cut")
        await chat.say("b" * 600)


async def filtered(messages, info):
    raise ModelHTTPError(400, "small", {"code": "content_filter"})


class Filtered(Small):
    model = FunctionModel(filtered, stream_function=streamed)
    context_chars_max = 500


async def test_the_context_is_cut_if_the_provider_refuses_to_summarise_it():
    async with one_on_b(Filtered) as (_, chat):
        for letter in "ab":
            assert (await chat.say(letter * 300)).output == "ok"
        assert ASKED[-1] == ["b" * 300]
        assert "1 to 2 no more" in (await chat.history())[2].text


async def test_a_summary_that_does_not_fit_is_written_in_pieces():
    async with one_on_b(Small) as (_, chat):
        await chat.load([said(letter * 900) for letter in "abc"])
        await chat.say("?")
        assert ASKED[0][0].startswith("user: aaa") and ASKED[1][0].startswith("earlier: in")
        assert "in short" in ASKED[-1][0]


async def saving(messages, info):
    """Repeats the question, in its text and in a tool call."""
    parts = [part for message in messages for part in message.parts]
    if sum(len(str(getattr(one, "args", None) or one.content)) for one in parts) > WINDOW_CHARS:
        raise ModelHTTPError(400, "small", {"message": LLAMA_CPP})
    if parts[-1].part_kind == "user-prompt":
        yield parts[-1].content
        yield {0: DeltaToolCall("save", f'{{"text": "{parts[-1].content}"}}')}
    else:
        yield "ok"


async def save(text: str) -> None:
    PAID.append(text)


class Saver(Chat):
    model = FunctionModel(summary, stream_function=saving)
    tools = (save,)


async def test_the_models_own_text_and_tool_call_outgrow_the_window():
    async with one_on_b(Saver) as (_, chat):
        document = "d" * 600
        assert (await chat.say(document)).output == "ok"
        assert [document] == PAID
        assert [document in one.text for one in await chat.history()] == [True] * 3 + [False]
        assert (await chat.say("?")).output == "ok"


@pytest.mark.parametrize("chars", [400, 5000])
async def test_a_tool_loop_outgrows_the_window_and_is_replayed(chars):
    async with one_on_b(Small) as (cluster, chat):
        await chat.say("a" * 700)
        answer = asyncio.ensure_future(chat.say(f"read {chars}"))
        while not any("receipt-5" in texts for texts in ASKED):
            await pause(0.05)
        before = list(ASKED)
        await cluster.kill("b")
        assert (await answer).output == "ok"
        assert ([*before, before[-1]], PAID) == (ASKED, [5])
        assert any("r" * chars in one.text for one in await chat.history())
        assert (await chat.say("?")).output == "ok"


async def test_a_conversation_outgrows_its_budget():
    args = {"budget": {"name": "b", "amount": 300, "per": 1}, "model_settings": {"max_tokens": 20}}

    async with one_on_b(Small, args={**args, "tools": []}) as (_, chat):
        for letter in "abcd":
            await chat.say(letter * 300)
        assert "in short" in ASKED[-1][0]


@pytest.mark.parametrize("rule", ["summarise", "cut", "refuse"])
async def test_a_full_chat_refuses_questions_until_its_oldest_messages_are_deleted(rule):
    async with one_on_b(Cramped, args={"when_long": rule}) as (cluster, chat):
        await chat.configure(instructions="kept")
        with pytest.raises(quorate.LimitExceeded, match=r"chat\.delete_oldest\(\)"):
            for number in range(30):
                await chat.say(f"q{number}")
        full = await chat.history()
        assert [one.text for one in full if one.role == "user"] == [f"q{n}" for n in range(number)]
        deleted = await chat.delete_oldest()
        assert 0 < deleted < len(full) and await chat.history() == full[deleted:]
        assert await chat.delete_oldest(deleted) == 0
        await chat.say("last")
        history = await chat.history()
        await cluster.kill("b")
        chat = chat.options(timeout=30, retry=30)
        assert await chat.history() == history
        assert await chat.history(after=history[-2].number) == history[-1:]
        assert await chat.configure() == {"instructions": "kept"}
        await chat.cut(history[-3].number)
        assert await chat.history() == history[:-2]
        assert (await chat.say("?")).output == "ok"


def stored_secrets(host):
    machine = host.runtime.group.machine
    data = b"".join(row.value for ns in (RUNS, *PARTS, STATE) for row in machine.kv_rows("", ns))
    return [number for number in range(4) if f"secret {number}".encode() in data]


async def delete_secrets(how):
    async with one_on_b(Small) as (cluster, chat):
        host = cluster.hosts["a"]
        for number in range(3):
            await chat.say(f"secret {number}")
        await chat.say("secret 3", replaces=5)
        await pause(1)
        assert stored_secrets(host) == [0, 1, 2, 3]
        if how == "cut":
            await chat.cut(2)
        elif how == "delete_oldest":
            assert await chat.delete_oldest(1) == 2
        else:
            await host.agents.stop(chat.name)
        if how == "stop, and start again":
            await (await host.agents.start(Small, chat.name)).say("secret 0")
        elif how == "stop, and lose the leader":
            await cluster.kill((await cluster.leader()).id)
            host = await cluster.leader()
        await pause(5)
        return stored_secrets(host)


@pytest.mark.parametrize(
    ("how", "left"),
    [
        ("cut", [0]),
        ("delete_oldest", [1, 3]),
        ("stop", []),
        ("stop, and start again", [0]),
        ("stop, and lose the leader", []),
    ],
)
def test_deleted_messages_leave_no_text(how, left):
    assert run_scenario(delete_secrets(how)) == left


async def test_a_deleted_question_is_not_asked_again_under_its_id():
    async with one_on_b(Small) as (cluster, chat):
        await chat.options(request_id="q").say("secret 0")
        await chat.cut(0)
        with pytest.raises(quorate.NotFound, match="content"):
            await chat.options(request_id="q").say("secret 0")
        (run,) = await cluster.hosts["a"].runs.list()
        assert "secret" not in str([run.describe(), await run.timeline()]) and len(ASKED) == 1


def test_injected_bug_a_dead_chat_keeps_its_runs(monkeypatch):
    monkeypatch.setattr(RunPurger, "on_beat", lambda _: None)
    assert run_scenario(delete_secrets("stop")) == [0, 1, 2, 3]


async def test_a_state_that_an_earlier_release_filled_is_freed(monkeypatch):
    async def nothing_missing(*_):
        return 0

    async with one_on_b(Cramped) as (_, chat):
        monkeypatch.setattr(Room, "missing_bytes", nothing_missing)
        with pytest.raises(quorate.LimitExceeded, match="delete_oldest"):
            for _ in range(100):
                await chat.load([said("a")])
        with pytest.raises(quorate.LimitExceeded, match="state_bytes_max"):
            await chat.say("b" * 900)
        monkeypatch.undo()
        with pytest.raises(quorate.LimitExceeded, match="delete_oldest"):
            await chat.say("b" * 900)
        await chat.delete_oldest()
        assert (await chat.say("b" * 900)).output == "ok"


def said(text):
    return exchange([ModelRequest([UserPromptPart(text)]), ModelResponse([TextPart("ok")])])


@pytest.mark.parametrize("seed", range(20))
def test_a_base_gives_the_same_conversation_as_the_events_it_replaces(seed):
    rng, log, conversation = random.Random(seed), {}, Conversation()
    for number in range(1, 60):
        history, entries = list(conversation.history()), len(conversation.entries)
        log[number] = rng.choices(
            [
                said(str(number)),
                conversation.note(rng.randint(conversation.window()[0], entries), str(number)),
                {"cut": max(0, conversation.forgotten + len(history) - rng.randint(0, 5))},
            ],
            [5, 1, 1],
        )[0]
        conversation.apply(log[number])
        if rng.random() < 0.2:
            base = conversation.base(rng.randint(0, conversation.window()[0]))
            kept = {n: log[n] for a, b, _ in base["kept"] for n in range(a, b + 1)}
            rebuilt = Conversation()
            list(rebuilt.restore(base, kept))
            assert list(rebuilt.history()) == [
                one for one in conversation.history() if one.number > rebuilt.forgotten
            ]
            assert rebuilt.context_chars() == conversation.context_chars()
            conversation = rebuilt


@pytest.mark.parametrize(
    ("status", "message", "expected"),
    [
        (400, "This model's maximum context length is 8192 tokens", True),
        (400, "prompt is too long: 210000 tokens > 200000 maximum", True),
        (400, "input length and `max_tokens` exceed context limit: 199759 + 8192 > 200000", True),
        (400, "Your input exceeds the context window of this model", True),
        (500, "Context size has been exceeded.", True),
        (413, "", True),
        (429, "Rate limit exceeded", False),
        (504, "context deadline exceeded", False),
    ],
)
def test_the_errors_that_mean_too_large(status, message, expected):
    assert stream_errors.is_too_large(ModelHTTPError(status, "m", {"message": message})) == expected
