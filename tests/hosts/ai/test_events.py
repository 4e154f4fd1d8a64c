"""The typed events of an answer, in virtual time."""

import asyncio
import json

import pytest
from pydantic import BaseModel
from pydantic_ai import BinaryContent, Tool
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.models.function import DeltaThinkingPart, DeltaToolCall, FunctionModel

import quorate
from quorate import ai
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.runs.output import EventChannel
from quorate.hosts.runs.rows import PIECES, read_pieces
from tests.hosts.ai.models import ASKED, PARROT, pay
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


async def slow(cents: int) -> str:
    await pause(1)
    return await pay(cents)


async def huge() -> str:
    return "é" * 300_000


class Shop(ai.Chat):
    model = PARROT
    retry = 2
    tools = (pay, slow)


async def start(cluster, chat, text):
    return await cluster.hosts["a"].runs.start(chat.say(text))


async def read(run, after=0):
    return [event async for event in ai.events_of(run, after=after)]


def standing(events):
    kept = []
    for event in events:
        if isinstance(event, ai.Retraction):
            del kept[-event.events :]
        else:
            kept.append(event)
    return kept


@pytest.mark.parametrize("size", [1, 5])
async def test_events_have_a_cursor_of_their_own_and_can_be_read_after_the_end(size):
    async with VirtualCluster.local(size, **FAST) as cluster:
        chat = await cluster.hosts["a"].agents.start(Shop, "one")
        run = await start(cluster, chat, 'call pay {"cents": 5}')
        events, *others = await asyncio.gather(
            *(read(host.runs.get(run.id)) for host in cluster.hosts.values())
        )
        assert others == [events] * (size - 1)
        assert events == [
            ai.ToolCall(events[0].call_id, "pay", {"cents": 5}),
            ai.ToolResult(events[0].call_id, "pay", "receipt-5"),
            ai.TextDelta("2.0", "got"),
            ai.TextDelta("2.0", " receipt-5"),
            ai.End(await run),
        ]
        for after in range(5):
            assert await read(run, after) == events[after:]
        assert [token async for token in run.pieces()] == ["got", " receipt-5"]
        # To hosts of earlier releases, the rows of events are empty and come first.
        machine = cluster.hosts["a"].runtime.group.machine
        rows = [read_pieces(row) for row in machine.kv_rows(f"{run.id}*", PIECES)]
        assert rows[0][0] == 0 and rows[-1][0] == sum(len(row[2]) for row in rows) == 2


async def killed_at(at_s):
    async with one_on_b(Shop) as (cluster, chat):
        run = await start(cluster, chat, 'call pay {"cents": 1};call slow {"cents": 2}')
        first, events = ai.events_of(cluster.hosts["b"].runs.get(run.id)), []

        async def follow():
            async for event in first:
                events.append(event)  # it is cancelled

        reading = asyncio.ensure_future(follow())
        await pause(at_s)
        reading.cancel()
        await cluster.kill("b")
        events += await read(cluster.hosts["c"].runs.get(run.id), first.cursor)
        kinds = [event.kind for event in events]
        assert kinds == ["tool_call"] * 2 + ["tool_result"] * 2 + ["text"] * 4 + ["end"]
        assert events == await read(run)


@pytest.mark.parametrize("at_s", [0.0, 0.03, 0.5, 1.05, 1.25, 1.35])
def test_a_reader_resumes_on_another_host_with_nothing_lost_or_duplicated(at_s):
    run_scenario(killed_at(at_s))


def test_injected_bug_a_replay_reports_tool_calls_again(monkeypatch):
    def add_again(self, name, piece):
        self._context.copy().run(self._queue, name, piece)

    monkeypatch.setattr(EventChannel, "add_once", add_again)
    with pytest.raises(AssertionError):
        run_scenario(killed_at(0.5))


async def fickle(messages, info):
    ASKED.append("")
    yield {0: DeltaThinkingPart(content="hm")}
    for word in ("I ", f"say{len(ASKED)} ", "so"):
        yield word
        await pause(1)
    if len(ASKED) == 2:
        raise ConnectionError


class Fickle(ai.Chat):
    model = FunctionModel(stream_function=fickle)


async def test_an_attempt_that_differs_retracts_the_one_before():
    async with one_on_b(Fickle) as (cluster, chat):
        run = await start(cluster, chat, "hi")
        await pause(1.5)
        await cluster.kill("b")
        events = await read(run)
        assert [one.events for one in events if one.kind == "retraction"] == [3, 4]
        assert standing(events)[:-1] == [
            ai.ThinkingDelta("1.0", "hm"),
            *(ai.TextDelta("1.1", word) for word in ("I ", "say3 ", "so")),
        ]


class Names(BaseModel):
    names: list[str]


async def listing(messages, info):
    text = json.dumps({"names": ["Ann"] * int(messages[-1].parts[-1].content)})
    yield {0: DeltaToolCall(info.output_tools[0].name)}
    for at in range(0, len(text), 7):
        yield {0: DeltaToolCall(json_args=text[at : at + 7])}


class Lister(ai.Chat):
    model = FunctionModel(stream_function=listing)
    output = Names


async def test_partial_output_is_stored_as_deltas_and_resumes_whole():
    async with one_on_b(Lister) as (cluster, chat):
        run = await start(cluster, chat, "200")
        *partial, end = await read(run)
        assert partial[1].output == {"names": ["An"]}
        assert partial[-1].output == end.reply.output.model_dump()
        assert await read(run, 100) == [*partial[100:], end]
        assert len(str([one async for one in run.pieces(channel="events")])) < 80 * len(partial)


class Redact(AbstractCapability):
    async def after_tool_execute(self, ctx, *, result, **_):
        await pause(1)
        return result.replace("receipt-7", "***")


class Discreet(ai.Chat):
    model = FunctionModel(stream_function=lambda messages, info: terse(messages, info))
    tools = (
        pay,
        huge,
        Tool(pay, name="masked", ui_visibility="redacted"),
        Tool(pay, name="hidden", ui_visibility="private"),
        Redact(),
    )


async def terse(messages, info):
    if len(messages) > 1:
        yield "done"
        return
    async for one in PARROT.stream_function(messages, info):
        yield one


async def test_results_are_redacted_and_truncated():
    async with one_on_b(Discreet) as (cluster, chat):
        calls = ['pay {"cents": 7}', "huge {}", 'masked {"cents": 8}', 'hidden {"cents": 9}']
        run = await start(cluster, chat, ";".join(f"call {one}" for one in calls))
        await pause(0.5)
        await cluster.kill("b")
        events = await read(run)
        results = {one.tool: one for one in events if one.kind == "tool_result"}
        assert (results["pay"].content, results["masked"].content) == ("***", "[REDACTED]")
        assert results["huge"].truncated and results["huge"].content == "é" * 32768
        assert "receipt" not in str(events) and "hidden" not in str(events)
        assert events[-1].reply.output == "done"


async def test_the_end_reports_a_failure_or_a_cancellation_and_bad_input_raises():
    async with one_on_b(Shop) as (cluster, chat):
        [end] = await read(await start(cluster, chat, "fail"))
        assert end.reply is None and "the model is down" in str(end.error)
        run = await start(cluster, chat, 'call slow {"cents": 2}')
        await pause(0.5)
        await chat.interrupt()
        call, end = await read(run)
        assert call.tool == "slow" and isinstance(end.error, quorate.Cancelled)
        with pytest.raises(quorate.NotFound):
            await read(cluster.hosts["a"].runs.get("none"))
        for bad in (
            lambda: ai.events_of(run.id),
            lambda: ai.events_of(run, after=-1),
            lambda: run.pieces(channel="other"),
        ):
            with pytest.raises(quorate.UsageError):
                bad()


async def picture(size: int) -> BinaryContent:
    return BinaryContent(bytes(size), media_type="image/png")


class Painter(ai.Chat):
    model = PARROT
    tools = (picture,)


async def test_a_tools_large_file_is_described_in_its_event_and_in_the_history():
    async with one_on_b(Painter) as (cluster, chat):
        events = await read(await start(cluster, chat, 'call picture {"size": 50000}'))
        described = "[image/png, 50000 bytes]"
        assert (events[1].content, events[1].truncated) == (described, True)
        assert (await chat.history())[1].text.endswith(f" -> {described}")
