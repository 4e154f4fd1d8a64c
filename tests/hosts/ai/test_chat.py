"""A chat on three hosts, in virtual time."""

import asyncio
import cProfile
import json

import pytest
from pydantic import BaseModel

import quorate
from quorate.ai import Chat
from tests.hosts.ai.models import ASKED
from tests.hosts.ai.support import Parrot, Till, texts
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow


class City(BaseModel):
    name: str


class Atlas(Chat):
    model = "test"
    output = City


async def test_questions_are_answered_in_their_order_each_with_all_before_it():
    async with one_on_b(Parrot) as (cluster, chat):
        answer = chat.options(request_id="1").say("a b")
        assert [token async for token in answer] == ["re", " a", " b"]
        reply = await answer
        assert (reply.output, answer.cursor) == ("re a b", 3) and min(reply.usage) > 0
        assert await chat.options(request_id="1").say("a b") == reply and len(ASKED) == 1
        said = await asyncio.gather(*map(chat.say, ["c", "fail", *"defg"]), return_exceptions=True)
        assert isinstance(said[1], RuntimeError)
        assert (await texts(chat))[::2] == ["a b", "c", "fail", *"defg"]
        assert ASKED[-1] == (await texts(chat))[:-1]
        assert await chat.history(after=1, limit=1) == [(2, "assistant", "re a b")]
        other = cluster.hosts["c"].agents.get(Parrot, "other")
        assert (await other.options(request_id="1").say("x")).output == "re x"


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("how", ["kill", "move"])
@pytest.mark.parametrize("at_s", [0.5, 1.19], ids=["in-tool", "in-text"])
async def test_finished_requests_and_tools_are_not_repeated(how, at_s):
    requests = 3 if (how, at_s) == ("kill", 1.19) else 2  # a move lets the request finish
    async with one_on_b(Parrot, Till) as (cluster, chat):
        agents = cluster.hosts["a"].agents
        till = await agents.start(Till, "till:one", hints={"host": "c"})

        async def read():
            return [token async for token in chat.say('call pay {"cents": 5}')]

        reading = asyncio.ensure_future(read())
        await pause(at_s)
        await (cluster.kill("b") if how == "kill" else agents.move("one", "a"))
        assert await reading == ["got", " 5"]
        assert (await till.total(), len(ASKED)) == (5, requests)
        assert [one.role for one in await chat.history()] == ["user", "tool", "assistant"]
        assert "no refunds" in (await chat.say('call pay {"cents": -1}')).output


async def test_a_tool_that_asks_first_waits_without_its_host():
    args = {"ask_first": ["pay"], "approve_within_s": 20}
    async with one_on_b(Parrot, Till, args=args) as (cluster, chat):
        till = cluster.hosts["a"].agents.get(Till, "till:one")
        answer = chat.say(";".join(f'call pay {{"cents": {n}}}' for n in (1, 20, 300)))
        assert await anext(answer) == ""
        await cluster.kill("b")
        chat = chat.options(timeout=15, retry=20)
        yes, no, late = await chat.approvals()
        assert (yes.tool, yes.args, await till.total()) == ("pay", {"cents": 1}, 0)
        await chat.approve(no.call_id, False)
        await chat.approve(yes.call_id)
        with pytest.raises(quorate.NotFound, match="see approvals"):
            await chat.approve(no.call_id)
        assert await chat.approvals() == [late]
        output = (await answer).output
        assert "denied" in output and "in time" in output
        assert (await till.total(), len(ASKED), await chat.approvals()) == (1, 2, [])


async def test_cut_fork_export_and_interrupt():
    async with one_on_b(Till, Parrot) as (cluster, page):
        agents = cluster.hosts["a"].agents
        chat = await agents.start(Parrot, "chat", owner=page)
        for text in ("a", 'call pay {"cents": 1}'):
            await chat.say(text)
        whole = await chat.history()
        twin = await chat.fork("twin")
        with pytest.raises(quorate.NameTaken):
            await chat.fork("twin")
        await chat.cut(4)
        await chat.say("b")
        assert ASKED[-1] == ["a", "re a", 'call pay {"cents": 1}', "b"]
        saved = json.dumps([entry async for entry in twin.export()])
        await chat.cut(0)
        with pytest.raises(quorate.UsageError, match="cannot be read"):
            await chat.load([*json.loads(saved), {"exchange": "[1]"}])
        await chat.load(json.loads(saved) * 15)
        assert await twin.history() == whole == await chat.history(limit=5)
        assert await texts(await chat.fork("long")) == await texts(twin) * 15
        answer = twin.say("long " * 50)
        await anext(answer)
        with pytest.raises(quorate.Refused, match="is answering"):
            await twin.cut(0)
        await twin.interrupt()
        with pytest.raises(quorate.Cancelled):
            await answer
        assert (await twin.history())[:-2] == whole and not await twin.pending()
        await agents.stop("one")
        assert agents.look("twin") is None


@pytest.mark.parametrize("rule", ["summarise", "cut", "refuse"])
async def test_a_long_conversation_is_shortened_and_says_so(rule):
    args = {"context_chars_max": 100, "when_long": rule}
    async with one_on_b(Parrot, args=args) as (_, chat):
        for letter in "abcd":
            await chat.say(letter * 10)
        if rule == "refuse":
            with pytest.raises(quorate.LimitExceeded, match="cut it, or set when_long"):
                await chat.say("e" * 10)
            return
        await chat.say("e" * 10)
        summary = ["Our conversation so far, in short: in short"] * (rule == "summarise")
        assert ASKED[-1] == [*summary, "d" * 10, "re " + "d" * 10, "e" * 10]
        history = await chat.history()
        assert len(history) == 11 and history[8].role == "note"
        assert history[8].text.startswith("The model gets messages 1 to 6")


class Street(BaseModel):
    number: int


class Guide(Chat):
    model = "test"
    output = (City, Street)


async def test_an_output_of_several_types_keeps_its_class():
    async with one_on_b(Guide) as (_, guide):
        assert (await guide.say("where?")).output == City(name="a")


async def test_output_and_tools_on_a_class_or_in_args():
    async with one_on_b(Atlas, Till, Chat) as (cluster, atlas):
        assert (await atlas.say("where?")).output == City(name="a")
        assert await texts(atlas) == ["where?", '{"name":"a"}']
        agents = cluster.hosts["a"].agents
        await agents.start(Till, "till.7")
        args = {"model": "test", "output": City.model_json_schema(), "tools": ["till.7.pay"]}
        chat = agents.get(Chat, "plain", args=args)
        assert (await chat.say("where?")).output == {"name": "a"}
        assert (await texts(chat))[1] == 'pay({"cents":0}) -> 0'


@pytest.mark.parametrize(
    ("args", "said", "text"),
    [
        ({}, "x", "model must be a name such as"),
        ({"model": "test", "instruction": "x"}, "x", "did you mean 'instructions'"),
        ({"model": "test", "when_long": "drop"}, "x", "one of summarise, cut, refuse"),
        ({"model": "test", "tools": ["nobody.pay"]}, "x", "of an existing agent"),
        ({"model": "test", "ask_first": ["pai"]}, "x", "ask_first names 'pai'"),
        ({"model": "test"}, " ", "non-empty"),
        ({"model": "test", "context_chars_max": 3}, "four", "the limit is 3"),
    ],
)
async def test_invalid_use_raises_a_clear_error(args, said, text):
    async with one_on_b(Till, Chat) as (cluster, _):
        with pytest.raises(quorate.QuorateError, match=text):
            await cluster.hosts["a"].agents.get(Chat, "chat", args=args).say(said)


async def test_an_answer_without_tools_builds_no_schema():
    class Plain(Chat):
        model = "test"

    async with one_on_b(Plain) as (_, chat):
        await chat.say("a")
        with cProfile.Profile() as profile:
            await chat.say("b")
        names = [getattr(row.code, "co_name", "") for row in profile.getstats()]
        assert "_ask_model" in names and "function_schema" not in names
