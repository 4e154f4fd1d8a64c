"""Files and dependencies in questions, and settings that change."""

import asyncio
import json
from dataclasses import dataclass

import pytest
from pydantic_ai import BinaryContent, ImageUrl, RunContext
from pydantic_ai.exceptions import ModelHTTPError
from pydantic_ai.messages import ModelMessagesTypeAdapter
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

import quorate
from quorate.ai import Chat
from quorate.hosts.ai import files, stream_errors
from tests.hosts.ai.models import ASKED
from tests.hosts.ai.support import Till, texts
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow


def picture(size_bytes, fill=b"\xff"):
    return BinaryContent(fill * size_bytes, media_type="image/png")


async def streamed(messages, info):
    parts = [part for message in messages for part in message.parts]
    lists = [part.content for part in parts if isinstance(getattr(part, "content", ""), list)]
    ASKED.append([one.data for items in lists for one in items if isinstance(one, BinaryContent)])
    await pause(1)
    if parts[-1].content == "who":
        yield {0: DeltaToolCall("who", "{}")}
    else:
        yield parts[-1].content if parts[-1].part_kind == "tool-return" else str(info.instructions)


@dataclass
class User:
    name: str


async def who(ctx: RunContext) -> str:
    await pause(1)
    return f"{type(ctx.deps).__name__} {ctx.deps.name}"


class Eye(Chat):
    model = FunctionModel(stream_function=streamed)
    tools = (who,)
    deps_type = User


class Album(Eye):
    state_bytes_max = 400_000


@pytest.mark.parametrize("part_bytes", [files.PART_BYTES, 40])
async def test_files_reach_the_model_and_survive_failover_export_fork_and_cut(
    part_bytes, monkeypatch
):
    monkeypatch.setattr(files, "PART_BYTES", part_bytes)
    question = ["What?", picture(100), ImageUrl("https://example.com/a.png")]
    shown = "What?\n[image/png, 100 bytes]\n[https://example.com/a.png]"
    async with one_on_b(Eye) as (cluster, chat):
        answer = asyncio.ensure_future(chat.say(question))
        await pause(0.5)
        assert [one.text for one in await chat.pending()] == [shown]
        await cluster.kill("b")
        await answer
        saved = json.loads(json.dumps([entry async for entry in chat.export()]))
        if len(saved) == 1:
            request, _ = ModelMessagesTypeAdapter.validate_json(saved[0]["exchange"])
            assert request.parts[0].content[1].data == picture(100).data
        loaded = cluster.hosts["a"].agents.get(Eye, "loaded")
        await loaded.load(saved)
        twin = await chat.fork("twin")
        await chat.cut(1)
        for one in (chat, loaded, twin):
            await one.say("And?")
            assert (await texts(one))[0] == shown
        assert [[picture(100).data]] * 5 == ASKED


async def test_a_file_is_refused_until_older_ones_are_deleted():
    async with one_on_b(Album) as (_, chat):
        for fill in (b"a", b"b"):
            await chat.say([picture(100_000, fill)])
        with pytest.raises(quorate.LimitExceeded, match="the files of the question"):
            await chat.say([picture(400_000)])
        with pytest.raises(quorate.LimitExceeded, match="delete_oldest"):
            await chat.say([picture(100_000, b"c")])
        await chat.delete_oldest(1)
        await chat.say([picture(100_000, b"c")])
        assert [data[:1] for data in ASKED[-1]] == [b"b", b"c"]


async def test_a_file_counts_towards_the_context_by_its_kind():
    args = {"context_chars_max": 10_000, "when_long": "cut"}
    async with one_on_b(Eye, args=args) as (_, chat):
        for _ in range(3):
            await chat.say([picture(50_000)])
        assert list(map(len, ASKED)) == [1, 2, 1]
        with pytest.raises(quorate.LimitExceeded, match="context_chars_max"):
            await chat.say([BinaryContent(b"a" * 50_000, media_type="text/plain")])
        await chat.say([{"kind": "binary", "data": "/w==", "media_type": "image/png"}])
        assert ASKED[-1][-1] == b"\xff"
        for bad in ([], [" "], [5], None, b"raw", [{"kind": "binary"}]):
            with pytest.raises(quorate.UsageError, match="non-empty"):
                await chat.say(bad)


async def one_file_only(messages, info):
    parts = [part for message in messages for part in message.parts]
    contents = [getattr(part, "content", "") for part in parts]
    items = [one for said in contents for one in (said if isinstance(said, list) else [said])]
    ASKED.append(items)
    await pause(1)
    if sum(isinstance(one, BinaryContent | ImageUrl) for one in items) > 1:
        raise ModelHTTPError(400, "picky", {"message": "At most 1 image(s) may be provided"})
    yield {0: DeltaToolCall("draw", "{}")} if items[-1] == "draw" else "ok"


async def draw() -> list[BinaryContent]:
    return [picture(7), picture(8)]


class Picky(Chat):
    model = FunctionModel(stream_function=one_file_only)
    tools = (draw,)


async def test_earlier_files_that_the_model_refuses_are_described():
    async with one_on_b(Picky) as (cluster, chat):
        await chat.say([ImageUrl("https://example.com/a.png")])
        answer = asyncio.ensure_future(chat.say([picture(5)]))
        await pause(1.5)
        await cluster.kill("b")
        assert (await answer).output == "ok"
        assert ASKED[-1][0] == "[https://example.com/a.png]" and len(ASKED[-1][-1].data) == 5
        for question in ([picture(1), picture(2)], "draw"):  # the answer's own files stay
            with pytest.raises(quorate.AgentError, match="At most 1"):
                await chat.say(question)
        assert (await chat.say([picture(6)])).output == "ok"
        assert "draw (succeeded)" in ASKED[-1][-2] and len(ASKED[-1][-1].data) == 6


async def test_a_loaded_tool_call_without_a_result_gets_one():
    async with one_on_b(Eye) as (cluster, chat):
        await chat.say("who")
        (entry,) = [one async for one in chat.export()]
        loaded = cluster.hosts["a"].agents.get(Picky, "loaded")
        await loaded.load([{"exchange": json.dumps(json.loads(entry["exchange"])[:2])}])
        for _ in range(2):
            assert (await loaded.say("?")).output == "ok"
            assert "no result of this call" in ASKED[-1][2]


@pytest.mark.parametrize("reason", ["error", "stop", "length"])
def test_a_stream_whose_finish_reason_is_error_was_cut_off(reason):
    response = {"state": "complete", "provider_details": {"finish_reason": reason}}
    assert stream_errors.is_cut_off(response, None) == (reason == "error")


async def test_dependencies_belong_to_one_question_and_survive_a_failover():
    async with one_on_b(Eye) as (cluster, chat):
        answers = asyncio.gather(chat.say("who", deps=User("ann")), chat.say("who"))
        await pause(1.5)
        await cluster.kill("b")
        assert [one.output for one in await answers] == ["User ann", "Eye one"]
        with pytest.raises(quorate.WrongType, match="deps="):
            await chat.say("who", deps=5)


async def test_settings_change_for_later_answers_only():
    async with one_on_b(Eye, args={"instructions": "old"}) as (cluster, chat):
        answers = asyncio.gather(chat.say("who"), chat.say("next"))
        await pause(1.5)
        await chat.configure(instructions="new", tools=[])
        await cluster.kill("b")
        assert [one.output for one in await answers] == ["Eye one", "new"]
        assert (await (await chat.fork("twin")).say("?")).output == "new"
        for bad in ({"modle": "test"}, {"model": "no:such"}, {"tools": ["a.b"]}):
            with pytest.raises(quorate.UsageError):
                await chat.configure(**bad)
        for name, value in {"ask_first": ["none"], "output": {"type": "none"}}.items():
            with pytest.raises(quorate.UsageError, match=name):
                await chat.configure(**{name: value})
        assert await chat.configure(reset=["instructions"]) == {"tools": []}
        assert (await chat.say("?")).output == "old"
        await chat.configure(model="test", tools=[])
        assert (await chat.say("?")).output != "old"
        assert (await texts(chat))[0] == "who"


def test_args_that_are_not_applied_are_reported_once(caplog):
    async def scenario():
        async with one_on_b(Till, Eye) as (cluster, _):
            agents = cluster.hosts["a"].agents
            for instructions in ("old", "old", "new", "new"):
                chat = agents.get(Eye, "chat", args={"instructions": instructions, "user": 1})
                assert (await chat.say("?")).output == "old"
            await chat.configure(instructions="newer")
            for args in ({"instructions": "newer"}, {"user": 2}):
                await agents.start(Eye, "chat", args=args, on_conflict="use_existing")
            await pause(1)

    run_scenario(scenario())
    ignored = [one.args[1] for one in caplog.records if "were not applied" in one.getMessage()]
    assert ignored == ["instructions", "user"]


def test_args_are_checked_again_if_the_chat_did_not_exist(caplog):
    async def scenario():
        async with one_on_b(Till, Eye) as (cluster, _):
            agents = cluster.hosts["a"].agents
            agents.get(Eye, "chat", args={"instructions": "mine"})
            await pause(1)
            await agents.start(Eye, "chat")
            agents.get(Eye, "chat", args={"instructions": "mine"})
            await pause(1)

    run_scenario(scenario())
    ignored = [one.args[1] for one in caplog.records if "were not applied" in one.getMessage()]
    assert ignored == ["instructions"]
