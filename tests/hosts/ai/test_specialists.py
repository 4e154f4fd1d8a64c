"""Chats that delegate to other chats, and the deletion of chats, in virtual time."""

import asyncio
import json

import pytest
from pydantic_ai import BinaryContent, RunContext
from pydantic_ai.models.function import FunctionModel

import quorate
from quorate import ai
from quorate.hosts.ai import delegation
from quorate.hosts.ai.partial_answer import NOT_RUN, SPECIALIST_EFFECTS, UNKNOWN
from quorate.hosts.ai.state_quota import Room
from quorate.hosts.runs.output import StepOutput
from tests.hosts.ai.browsers import AgUi, Vercel
from tests.hosts.ai.models import ASKED, PAID, PARROT, pay
from tests.hosts.ai.web_support import served
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow

PAY = 'call pay {"cents": 5}'


def task(tool, text):
    return f"call {tool} {json.dumps({'task': text})}"


BOTH = f"{task('billing', PAY)};{task('office', task('billing', PAY))}"


async def whose(ctx: RunContext) -> str:
    return ctx.deps if isinstance(ctx.deps, str) else ctx.deps.args["user"]


async def broken() -> str:
    raise quorate.LimitExceeded("a secret")


async def slow() -> None:
    await pause(100)


class Billing(ai.Chat):
    model = PARROT
    tools = (pay, whose, broken, slow)
    ask_first = ("pay",)
    retry = 2
    keep_state = True

    async def delete(self, invoice):
        return f"deleted {invoice}"


class Office(ai.Chat):
    model = PARROT
    tools = (ai.specialist(Billing, "billing"),)


async def by_hand(ctx: RunContext, task: str) -> str:
    await ctx.deps.agents.get(Billing, "shared").say(task)
    return "done"


async def fickle(messages, info):
    ASKED.append("fickle")
    for _ in range(5):
        yield str(ASKED.count("fickle"))
        await pause(1)


class Fickle(ai.Chat):
    model = FunctionModel(stream_function=fickle)


class Front(Office):
    tools = (*Office.tools, ai.specialist(Office, "office"), ai.specialist(Fickle, "poet"), by_hand)
    when_unapproved = "deny"
    keep_state = True


async def asking(cluster, chat, text=BOTH, count=2):
    run = await cluster.hosts["a"].runs.start(chat.say(text))
    async with asyncio.timeout(30):
        while len(asks := await chat.approvals()) < count:
            await pause(0.5)
    return run, asks


async def events(run, kind):
    return [event async for event in ai.events_of(run) if isinstance(event, kind)]


@pytest.mark.usefixtures("quick_unloading")
@pytest.mark.parametrize("bug", [False, True])
async def test_parallel_and_nested_approvals_appear_once_across_a_failover(bug, monkeypatch):
    if bug:  # each attempt forwards the events under a new name
        names = iter("abcdefghijkl")
        monkeypatch.setattr(delegation, "StepOutput", lambda to, _: StepOutput(to, next(names)))
    async with one_on_b(Front) as (cluster, chat):
        run, asks = await asking(cluster, chat)
        await pause(10)
        assert len(await cluster.hosts["a"].runs.list(status="waiting")) == 2
        await cluster.kill("b")
        chat = chat.options(timeout=30, retry=20)
        assert await chat.approvals() == asks and not PAID
        with pytest.raises(quorate.UsageError):
            await chat.approve(asks[0].call_id, args={"cents": "many"})
        await chat.approve(asks[0].call_id, args={"cents": 7})
        with pytest.raises(quorate.NotFound):
            await chat.approve(asks[0].call_id, False)
        await chat.approve(asks[1].call_id, False, "too dear")
        assert "too dear" in (await run).output and PAID == [7]
        shown = sorted(event.call_id for event in await events(run, ai.ApprovalRequest))
        assert (shown == sorted(ask.call_id for ask in asks)) != bug
        assert bug or len(await events(run, ai.ToolResult)) == 5


async def test_usage_args_deps_and_failures_pass_between_the_chats():
    async with one_on_b(Front, args={"user": "ann"}) as (cluster, chat):
        text = task("office", task("billing", "call whose {}"))
        reply = await chat.say(text)
        assert reply.output == "got got got ann"
        assert reply.usage.input_tokens == 50 * len(ASKED) == 300
        assert (await chat.say(text, deps="bob")).output == "got got got bob"
        for text in ("fail", "call broken {}"):
            run = await cluster.hosts["a"].runs.start(chat.say(task("billing", text)))
            assert "did not finish" in (await run).output
            results = await events(run, ai.ToolResult)
            assert len(results) == len(await events(run, ai.ToolCall))
            assert "secret" not in str(results)


async def test_progress_starts_again_when_the_specialist_takes_text_back():
    async with one_on_b(Front, Fickle) as (cluster, chat):
        host = cluster.hosts["a"]
        await host.agents.start(Fickle, "one/poet", hints={"host": "c"})
        run = await host.runs.start(chat.say(task("poet", "write")))
        await pause(2)
        await cluster.kill("c")
        texts = [event.text for event in await events(run, ai.ToolProgress)]
        assert (texts[0], texts[-1]) == ("1", "22222") and "" in texts


async def test_a_waiting_specialist_delays_no_move_and_stops_with_its_caller():
    async with one_on_b(Front) as (cluster, chat):
        host = cluster.hosts["a"]
        run, _ = await asking(cluster, chat)
        await asyncio.wait_for(host.agents.move("one", "c"), 2)
        await chat.interrupt()
        with pytest.raises(quorate.Cancelled):
            await run
        assert [run.status for run in await host.runs.list()] == ["cancelled"] * 4
        assert not await chat.approvals() and not PAID


@pytest.mark.parametrize("waiting", [0, 2])
async def test_a_new_question_denies_the_calls_of_specialists(waiting):
    async with one_on_b(Front) as (cluster, chat):
        run, _ = await asking(cluster, chat, count=waiting)
        assert (await chat.say("no")).output == "re no"
        assert (await run).output.count("sent a new message") == 2 and not PAID


async def test_another_tool_forwards_only_the_approvals_of_its_own_task():
    async with one_on_b(Front) as (cluster, chat):
        run, (ask,) = await asking(cluster, chat, task("by_hand", PAY), 1)
        other = cluster.hosts["a"].agents.get(Front, "other")
        await asking(cluster, other, task("by_hand", PAY), 0)
        await pause(2)
        assert not await other.approvals()
        with pytest.raises(quorate.NotFound):
            await other.approve(ask.call_id)
        await chat.approve(ask.call_id)
        assert "receipt" not in str(await events(run, object)) and PAID == [5]
        await chat.delete()
        assert len(await other.approvals()) == 1
        assert len(await cluster.hosts["a"].runs.list(agent="shared")) == 1


@pytest.mark.parametrize("kind", [Vercel, AgUi])
async def test_a_browser_sees_progress_and_approves(kind):
    async with served(kind, Front) as (cluster, _, browser):
        a = browser()
        question = a.message(BOTH)
        await a.post(a.body(question))
        await pause(2)
        asks = a.approvals(frames := await a.resume())
        if kind is Vercel:  # the SDK sends decisions only if all other calls have an output
            assert sum(event.get("preliminary") is False for _, event in frames) == 3
        await cluster.kill("b")
        frames = await a.post(a.body(question, decide=[(id_, {"approved": True}) for id_ in asks]))
        assert a.text(frames) == "got got receipt-5 and got got receipt-5"
        assert any(e.get("preliminary") or e.get("name") == "progress" for _, e in frames)


@pytest.mark.parametrize("fault", ["", "crash", "dead", "bug"])
async def test_delete_leaves_nothing_readable(fault, monkeypatch):
    if fault == "bug":
        monkeypatch.setattr(Room, "erase", lambda self: pause(0))
    async with one_on_b(Front) as (cluster, _):
        host = cluster.hosts["a"]
        chat = host.agents.get(Front, "one")
        await host.agents.get(Front, "one/other").say("kept")
        await chat.configure(instructions="secret")
        await chat.say(task("billing", "secret"))
        assert await host.agents.get(Billing, "one/billing").delete(7) == "deleted 7"
        await asking(cluster, chat)
        if fault == "crash":
            chat.tell.delete()
            await pause(0.05)
            await cluster.kill("b")
        elif fault == "dead":
            await host.agents.stop("one")
        await chat.options(retry=20).delete()
        assert [agent.name for agent in await host.agents.list()] == ["one/other"]
        assert len(await host.runs.list()) == 1 and not PAID
        billing = host.agents.get(Billing, "one/billing")
        left = [await chat.history(), await billing.history(), await chat.configure()]
        assert any(left) == (fault == "bug")


class Eye(ai.Chat):
    model = "test"


class KeptEye(Eye):
    keep_state = True


@pytest.mark.parametrize("cls", [Eye, KeptEye])
async def test_files_are_deleted_and_the_name_can_be_used_at_once(cls):
    async with one_on_b(cls) as (cluster, _):
        question = ["look", BinaryContent(b"png", media_type="image/png")]
        for host in [*cluster.hosts.values()] * 2:
            chat = host.agents.get(cls, "one")
            await chat.delete()
            await (await host.runs.start(chat.say(question)))
            assert [message.number for message in await chat.history()] == [1, 2]
        assert "chat.file" in str(await host.agents.inspect("one"))
        await chat.delete()
        await chat.delete()
        assert not await chat.history()
        assert "chat.file" not in str(await host.agents.inspect("one"))


@pytest.mark.parametrize("args", [(quorate.Agent, "a"), ("Billing", "a"), (Billing, "a b")])
def test_an_invalid_specialist_is_refused(args):
    with pytest.raises(quorate.UsageError):
        ai.specialist(*args)


async def test_regenerate_withdraws_a_specialists_request_and_asks_again():
    async with one_on_b(Front) as (cluster, chat):
        _, (old,) = await asking(cluster, chat, task("billing", PAY), 1)
        run = await cluster.hosts["a"].runs.start(chat.regenerate())
        await pause(5)
        with pytest.raises(quorate.NotFound):
            await chat.approve(old.call_id)
        (new,) = await chat.approvals()
        await chat.approve(new.call_id)
        assert (await run).output == "got got receipt-5" and PAID == [5]


async def test_a_chat_that_its_page_owns_keeps_its_conversation():
    async with one_on_b(Front) as (cluster, _):
        host = cluster.hosts["a"]
        for count in (3, 6):
            async with host.session() as page:
                chat = await host.agents.start(Front, "ann", owner=page, on_conflict="use_existing")
                await chat.say(task("billing", "hello"))
                assert len(await chat.history()) == count
            assert not await host.agents.list("ann*")


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize(("call", "note"), [(PAY, NOT_RUN), ("call slow {}", UNKNOWN)])
async def test_a_stop_says_whether_the_specialist_had_started_a_tool(is_nested, call, note):
    async with one_on_b(Front) as (cluster, chat):
        text = task("office", task("billing", call)) if is_nested else task("billing", call)
        run = await cluster.hosts["a"].runs.start(chat.say(text))
        await pause(3)
        await run.cancel()
        await pause(2)
        assert note.content in (await chat.history())[1].text
        await chat.say("hello", replaces=1)
        assert (len(await chat.history()) == 2) == (note is NOT_RUN)


@pytest.mark.parametrize(("text", "has_effects"), [("fail", False), ("call broken {}", True)])
async def test_a_failed_specialist_outlasts_an_edit_only_if_it_started_a_tool(text, has_effects):
    async with one_on_b(Front) as (_, chat):
        await chat.say(task("billing", text))
        await chat.say("hello", replaces=1)
        assert (SPECIALIST_EFFECTS in str(await chat.history())) == has_effects
