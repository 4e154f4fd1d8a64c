"""No error damages a conversation, safe tools are repeated, and a silent provider is given up."""

import asyncio
from contextlib import asynccontextmanager

import httpx
import pytest
from pydantic_ai import BinaryContent, FunctionToolset, ImageUrl, Tool, exceptions
from pydantic_ai.exceptions import ModelHTTPError, ModelTimeoutError
from pydantic_ai.messages import ModelRequest, ModelResponse, TextPart, UserPromptPart
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import DeltaThinkingPart, DeltaToolCall, FunctionModel
from pydantic_ai.tools import ToolAnnotations

import quorate
from quorate import ai
from quorate.hosts.ai import context_trimming, partial_answer, stream_timeout
from quorate.hosts.ai.conversation import OMITTED, REJECTED, SUMMARY_PREFIX, exchange
from quorate.hosts.ai.partial_answer import FAILED, STOPPED
from tests.async_tests import run_test
from tests.hosts.ai.browsers import Vercel
from tests.hosts.ai.models import ASKED, PAID, pay
from tests.hosts.ai.web_support import served
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow

PHOTO = BinaryContent(b"photo", media_type="image/png")
UNREADABLE = BinaryContent(b"poison", media_type="image/png")
FAULTS = {}
"""What the model raises for a request that contains the key, or "filter" for an empty response."""


@pytest.fixture(autouse=True)
def no_faults():
    FAULTS.clear()


def check(messages):
    """Record a request, and raise its fault."""
    contents = [getattr(part, "content", "call") for message in messages for part in message.parts]
    items = [item for said in contents for item in (said if isinstance(said, list) else [said])]
    ASKED.append([item.data.decode() if hasattr(item, "data") else str(item) for item in items])
    for word, fault in FAULTS.items():
        if word in str(ASKED[-1]) and fault != "filter":
            raise fault()
    return ASKED[-1][-1]


async def summarise(messages, info):
    check(messages)
    return ModelResponse([TextPart("in short")])


async def respond(messages, info):
    last = check(messages)
    if "filter" in FAULTS.values() and "poison" in str(ASKED[-1]):
        yield ""
    elif last in ("fetch", "draw"):
        yield {0: DeltaToolCall("pay", '{"cents": 5}'), 1: DeltaToolCall(last, "{}")}
    else:
        yield "ok"


class Filtering(FunctionModel):
    @asynccontextmanager
    async def request_stream(self, *args, **kwargs):
        async with super().request_stream(*args, **kwargs) as response:
            if "filter" in FAULTS.values() and "poison" in str(ASKED[-1]):
                response.finish_reason = "content_filter"
            yield response


async def fetch() -> str:
    return "poison"


async def draw() -> BinaryContent:
    return UNREADABLE


class Picky(ai.Chat):
    model = Filtering(summarise, stream_function=respond)
    tools = (pay, fetch, draw)
    retry = 2


def status(code):
    return lambda: ModelHTTPError(code, "picky")


def expired():
    request = httpx.Request("GET", "http://127.0.0.1/photo")
    return httpx.HTTPStatusError("gone", request=request, response=httpx.Response(403))


def ended(question, mark, **metadata):
    ending = ModelResponse([TextPart(mark)], metadata=metadata)
    return exchange([ModelRequest([UserPromptPart(question)]), ending])


@pytest.mark.parametrize(
    ("question", "fault"),
    [
        ("poison", status(403)),
        ("poison", "filter"),
        (["Read it.", UNREADABLE], expired),
        ("fetch", status(400)),
        ("fetch", "filter"),
        ("draw", lambda: exceptions.UserError("no such files")),
    ],
)
async def test_a_plain_question_is_answered_after_a_permanent_error(question, fault):
    FAULTS["poison"] = fault
    async with one_on_b(Picky) as (_, chat):
        await chat.say([PHOTO])
        with pytest.raises(quorate.AgentError):
            await chat.say(question)
        assert (await chat.history())[-1].text == FAILED
        note = f"[Tools that were called for it: pay (succeeded), {question} (succeeded).]"
        for asked in (await chat.fork("twin"), chat):
            ASKED.clear()
            assert (await asked.say("?")).output == "ok"
            assert [["photo", "ok", *([OMITTED, note] if PAID else []), "?"]] == ASKED, "refused"


def test_injected_bug_a_permanent_error_is_not_recorded(monkeypatch):
    monkeypatch.setattr(partial_answer, "is_permanent", lambda _: False)
    with pytest.raises(AssertionError, match="refused"):
        run_test(
            test_a_plain_question_is_answered_after_a_permanent_error,
            question="fetch",
            fault=status(400),
        )


async def test_an_error_of_every_fallback_model_is_permanent(monkeypatch):
    monkeypatch.setattr(Picky, "model", FallbackModel(Picky.model, Picky.model))
    await test_a_plain_question_is_answered_after_a_permanent_error("fetch", status(400))


@pytest.mark.parametrize("fault", [status(503), status(429), ConnectionError, RuntimeError])
async def test_a_transient_failure_keeps_its_exchange_and_hides_no_file(fault):
    async with one_on_b(Picky) as (_, chat):
        await chat.say([PHOTO])
        FAULTS["receipt-5"] = fault
        with pytest.raises(quorate.AgentError):
            await chat.say("fetch")
        FAULTS.clear()
        await chat.say("?")
        assert ASKED[-1][-4:] == ["receipt-5", "poison", FAILED, "?"]
        assert all(request[0] == "photo" for request in ASKED)


async def test_a_file_that_a_server_reports_as_its_own_failure_fails_no_later_question():
    FAULTS["poison"] = status(500)
    async with one_on_b(Picky) as (_, chat):
        await chat.say([PHOTO])
        with pytest.raises(ModelHTTPError):
            await chat.say([UNREADABLE])
        assert (await chat.say("?")).output == "ok" and ASKED[-1][0] == "photo"


@pytest.mark.parametrize(
    ("entry", "fault", "requests"),
    [
        (ended("poison", FAILED, **{REJECTED: True}), status(400), 1),
        (ended(["Read it.", UNREADABLE], FAILED), status(400), 2),
        (ended("poison", f"Well\n\n{STOPPED}"), "filter", 2),
    ],
    ids=["marked by the last release", "not marked", "stopped"],
)
async def test_a_stored_exchange_that_the_model_refuses_is_omitted(entry, fault, requests):
    FAULTS["poison"] = fault
    async with one_on_b(Picky) as (_, chat):
        summary = {"note": "A note.", "covers": 0, "summary": "tea"}
        await chat.load([summary, entry, ended([PHOTO], "ok")])
        assert (await chat.say("?")).output == "ok"
        assert (len(ASKED), ASKED[-1][0]) == (requests, f"{SUMMARY_PREFIX}tea")
        assert ASKED[-1][-3:] == ["photo", "ok", "?"], "the photo is hidden"


def test_injected_bug_unmarked_exchanges_are_never_omitted(monkeypatch):
    monkeypatch.setattr(context_trimming, "_ended_early", lambda _: False)
    with pytest.raises(AssertionError, match="hidden"):
        run_test(
            test_a_stored_exchange_that_the_model_refuses_is_omitted,
            entry=ended([UNREADABLE], FAILED),
            fault=status(400),
            requests=2,
        )


async def test_an_expired_url_is_described_and_logged(caplog):
    async with one_on_b(Picky) as (_, chat):
        await chat.say([ImageUrl("http://127.0.0.1/photo.png")])
        FAULTS["ImageUrl"] = expired
        assert (await chat.say("?")).output == "ok"
        assert ASKED[-1] == ["[http://127.0.0.1/photo.png]", "ok", "?"]
        assert caplog.text.count("with descriptions") == 1


async def test_a_request_that_the_last_release_has_repeated_is_replayed(monkeypatch):
    async with one_on_b(Picky, args={"ask_first": ["pay"]}) as (cluster, chat):
        await chat.say([PHOTO])
        FAULTS["photo"] = status(500)  # that release took "not supported" in its text for a refusal
        monkeypatch.setattr(context_trimming, "is_permanent", lambda _: True)
        run = await cluster.hosts["a"].runs.start(chat.say("fetch"))
        await pause(3)
        (approval,) = await chat.approvals()
        await cluster.kill("b")
        monkeypatch.undo()
        await chat.options(timeout=30, retry=30).approve(approval.call_id)
        assert ((await run).output, ASKED[-1][0]) == ("ok", "[image/png, 5 bytes]")


async def test_a_refused_exchange_takes_no_room_and_reaches_no_summary():
    FAULTS["poison"] = status(400)
    async with one_on_b(Picky, args={"context_chars_max": 1000}) as (_, chat):
        await chat.say("a" * 300)
        for question in ("poison" * 100, "fetch"):
            with pytest.raises(ModelHTTPError):
                await chat.say(question)
        await chat.say("b" * 300)
        assert ASKED[-1][0] == "a" * 300
        await chat.say("c" * 400)
        assert "pay (succeeded)" in ASKED[-2][0] and ASKED[-1][0].endswith("in short")


async def test_a_wrong_key_costs_no_summary():
    async with one_on_b(Picky, args={"context_chars_max": 500}) as (_, chat):
        await chat.say("a" * 300)
        FAULTS[""] = lambda: exceptions.ModelAuthenticationError("picky", "wrong key")
        with pytest.raises(exceptions.ModelAuthenticationError):
            await chat.say("b" * 300)
        FAULTS.clear()
        await chat.say("b" * 300)
        assert ASKED[-1] == [f"{SUMMARY_PREFIX}in short", "b" * 300]


async def test_a_refused_answer_is_continued_with_its_results():
    FAULTS["poison"] = status(400)
    async with one_on_b(Picky) as (cluster, chat):
        run = await cluster.hosts["a"].runs.start(chat.say("fetch"))
        with pytest.raises(ModelHTTPError):
            await run
        FAULTS.clear()
        assert await chat.can_continue(run.id)
        await run.retry()
        assert ((await run).output, PAID) == ("ok", [5])
        await chat.say("?")
        assert ASKED[-1] == ["fetch", "call", "call", "receipt-5", "poison", "ok", "?"]


# --- tools that are safe to repeat ----------------------------------------------------------------


async def search() -> str:
    PAID.append("search")
    if len(PAID) == 1:
        await pause(5)
        raise TimeoutError
    return "found"


class Library(quorate.Agent):
    async def search(self) -> str:
        return await search()


async def searching(messages, info):
    is_question = isinstance(messages[-1].parts[-1], UserPromptPart)
    yield {0: DeltaToolCall(info.function_tools[0].name, "{}")} if is_question else "Done."


READ_ONLY = ToolAnnotations(read_only=True)
SEARCHES = {
    "prefixed": FunctionToolset([Tool(search, annotations=READ_ONLY)], id="s").prefixed("my"),
    "idempotent": Tool(search, annotations=ToolAnnotations(idempotent=True)),
    "metadata": Tool(search, metadata={"annotations": {"readOnlyHint": True}}),
    "method": ai.tools_of(Library, "library", "search", annotations=READ_ONLY),
    "unsafe": Tool(search, metadata={"annotations": {"readOnlyHint": False}}),
}


@pytest.mark.parametrize(
    ("tool", "stops"),
    [
        ("prefixed", False),
        ("idempotent", True),
        ("metadata", False),
        ("method", True),
        ("unsafe", False),
    ],
)
async def test_only_a_safe_tool_is_repeated_after_its_failure_or_a_stop(tool, stops):
    class Searcher(ai.Chat):
        model = FunctionModel(stream_function=searching)
        tools = (SEARCHES[tool],)

    async with served(Vercel, Searcher) as (_, chat, browser):
        page = browser()
        body = page.body(page.message("Search"))
        posting = asyncio.ensure_future(page.post(body))
        await pause(2)
        if stops:
            await chat.interrupt()
        assert ("Check its effect" in str(await posting)) == (tool == "unsafe")
        response = await page.http.post("/", json=body | {"trigger": "regenerate-message"})
        assert (response.status_code, "Done." in response.text) == (
            (409, False) if tool == "unsafe" else (200, True)
        )


# --- the wait for the first output ----------------------------------------------------------------


async def slow(messages, info):
    """ "12 30" is silent for 12 s, and then reasons for 30 s."""
    ASKED.append(messages)
    silent_s, reasoning_s = map(int, messages[-1].parts[-1].content.split())
    await pause(silent_s)
    for _ in range(reasoning_s):
        yield {0: DeltaThinkingPart(content="hm")}
        await pause(1)
    yield "ok"


async def silent(messages, info):
    await asyncio.Event().wait()


class Slow(ai.Chat):
    model = FunctionModel(silent, stream_function=slow)


@pytest.fixture
def short_limits(monkeypatch):
    assert stream_timeout.FIRST_OUTPUT_MAX_S + 132 < 30 * 60
    monkeypatch.setattr(stream_timeout, "SILENCE_MAX_S", 5)
    monkeypatch.setattr(stream_timeout, "FIRST_OUTPUT_MAX_S", 12)


@pytest.mark.usefixtures("short_limits")
@pytest.mark.parametrize(("args", "requests"), [({}, 2), ({"retry": 4}, 4)])
async def test_one_limit_covers_all_silent_attempts(args, requests):
    async with one_on_b(Slow, args=args) as (_, chat):
        with pytest.raises(ModelTimeoutError):
            await chat.say("99 0")
        assert len(ASKED) == requests
        await chat.say("0 0")
        assert ASKED[-1][0].parts[0].content == "99 0"


@pytest.mark.usefixtures("short_limits")
async def test_the_limit_covers_a_summary():
    async with one_on_b(Slow, args={"context_chars_max": 6}) as (_, chat):
        await chat.say("0 0")
        with pytest.raises(ModelTimeoutError, match="silent for 12"):
            await chat.say("0 0")


@pytest.mark.usefixtures("short_limits")
@pytest.mark.parametrize(
    ("question", "args"),
    [
        ("4 15", {}),
        ("15 0", {"model_settings": {"timeout": 20}}),
        ("0 0", {"budget": {"name": "b", "amount": 1100, "per": 20}}),
    ],
)
async def test_reasoning_a_longer_timeout_and_the_budget_are_not_cut_off(question, args):
    async with one_on_b(Slow, args=args) as (cluster, chat):
        if budget := args.get("budget"):
            async with cluster.hosts["a"].limit(**budget).take(1100):
                pass
        began_s = asyncio.get_running_loop().time()
        assert ((await chat.say(question)).output, len(ASKED)) == ("ok", 1)
        assert asyncio.get_running_loop().time() - began_s > stream_timeout.FIRST_OUTPUT_MAX_S
