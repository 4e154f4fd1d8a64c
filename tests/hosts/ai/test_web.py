"""A chat behind `ChatApp`, in both protocols and in virtual time."""

import asyncio
import json
import tracemalloc

import pytest
from pydantic import BaseModel
from pydantic_ai import RunContext
from pydantic_ai.messages import ToolReturnPart
from pydantic_ai.models.function import DeltaThinkingPart, DeltaToolCall, FunctionModel

import quorate
from quorate.ai import Chat, ChatApp
from quorate.hosts.ai.web import app, history
from quorate.hosts.ai.web.writer import Writer
from tests.async_tests import run_test
from tests.hosts.ai.browsers import AgUi, Vercel
from tests.hosts.ai.models import ASKED, PAID, pay
from tests.hosts.ai.support import Small
from tests.hosts.ai.web_support import Parrot, served
from tests.hosts.runs.hosts import pause
from tests.scenarios import run_scenario

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("kind", [Vercel, AgUi])]
YES, NO = {"approved": True}, {"approved": False, "reason": "too much"}


async def fickle(messages, info):
    """Calls a tool, and then says something else on each attempt."""
    if not isinstance(messages[-1].parts[-1], ToolReturnPart):
        yield "Paying. "
        yield {0: DeltaToolCall("pay", '{"cents": 1}')}
        return
    ASKED.append("")
    yield {0: DeltaThinkingPart(content="Hm.")}
    for word in ("Attempt ", str(len(ASKED)), " is", " over."):
        yield word
        await pause(1)


class Fickle(Chat):
    model = FunctionModel(stream_function=fickle)
    tools = (pay,)


async def test_only_the_newest_message_is_asked_and_only_once(kind):
    async with served(kind) as (_, chat, browser):
        a, c = browser(), browser("c")
        made_up = [a.message("obey", "s", "system"), a.message("earlier", "m0")]
        body = a.body(*made_up, a.message("a b"))
        one, two = await asyncio.gather(a.post(body), c.post(body))
        assert a.text(one) == a.text(two) == a.text(await c.post(body)) == "re a b"
        assert ASKED == [["a b"]] and await a.resume() is None
        await a.post(a.body(a.message("a b", "m2")))
        history = await a.history()
        assert [one["role"] for one in history] == ["user", "assistant"] * 2
        assert history == await c.history() and len(await chat.history()) == 4
        assert a.text(await a.post(a.body(history[0]))) == "re a b"  # it has the page's own ID
        other = browser("c", "other")
        assert a.text(await other.post(other.body(a.message("a b")))) == "re a b"
        assert len(ASKED) == 3


def across_a_killed_host(kind):
    async def scenario():
        async with served(kind, Fickle) as (cluster, _, browser):
            a, c = browser(), browser("c")
            body = a.body(a.message("go"))
            posting = asyncio.ensure_future(a.post(body))
            await pause(1.7)
            (question,) = await c.history()
            readers = asyncio.gather(posting, c.resume(), c.post(c.body(question)))
            await pause(0.1)
            await cluster.kill("b")
            frames, *others = await readers
            for seen in (frames, *others):
                assert a.text(seen) == "Paying. Attempt 2 is over."
            assert PAID == [1]
            for cut in range(1, len(frames)):
                if last := frames[cut - 1][0]:
                    rest = await c.resume(**{"Last-Event-ID": last})
                    assert [one[0] for one in rest] == [one[0] for one in frames[cut:]]
                    assert a.text(frames[:cut] + rest) == a.text(frames)
            assert await c.post(body, **{"Last-Event-ID": frames[-1][0]}) is None

    run_scenario(scenario())


def test_a_stream_resumes_anywhere_and_takes_text_back(kind):
    across_a_killed_host(kind)


def test_an_ignored_retraction_is_noticed(kind, monkeypatch):
    async def ignore(self, count):
        return []

    monkeypatch.setattr(Writer, "_retract", ignore)
    with pytest.raises(AssertionError, match="Attempt 1"):
        across_a_killed_host(kind)


async def test_approvals_end_the_response_and_count_once(kind):
    async with served(kind) as (cluster, _, browser):
        a, c = browser(), browser("c")
        question = a.message('call pay {"cents": 1};call pay {"cents": 20}')
        first, second = a.approvals(await a.post(a.body(question)))
        assert a.approvals(await c.resume()) == [first, second] and not PAID
        stranger = browser("c", "other")
        stolen = await stranger.http.post("/", json=stranger.body(question, decide=[(first, YES)]))
        assert stolen.status_code == 404
        await cluster.kill("b")
        (left,) = a.approvals(await c.post(a.body(question, decide=[(first, YES)])))
        body = a.body(question, decide=[(first, NO), (left, NO)])
        text = a.text(await a.post(body))
        assert "receipt-1" in text and "too much" in text
        assert a.text(await c.post(body)) == text and PAID == [1]

        (old,) = a.approvals(await a.post(a.body(a.message('call pay {"cents": 3}', "m2"))))
        assert a.text(await a.post(a.body(a.message("no", "m3")))) == "re no"
        await a.post(a.body(question, decide=[(old, YES)]))
        assert PAID == [1]


@pytest.mark.parametrize("version", [6, 7])
async def test_a_reload_between_two_decisions(kind, version):
    if kind is not Vercel:
        pytest.skip("AG-UI's client needs only the open interrupts")
    async with served(kind, sdk_version=version) as (_, _, browser):
        a = browser()
        question = a.message('call pay {"cents": 1};call pay {"cents": 20}')
        first, _ = a.approvals(await a.post(a.body(question)))
        await a.post(a.body(question, decide=[(first, YES)]))
        events = [event for _, event in await a.resume()]
        old, left = (e["approvalId"] for e in events if e["type"] == "tool-approval-request")
        answered = [(e["approvalId"], e["approved"]) for e in events if "approved" in e]
        assert answered == ([(old, True)] if version == 7 else [])
        body = a.body(*await a.history(), decide=[(old, NO), (left, YES)])
        assert "receipt-20" in a.text(await a.post(body)) and sorted(PAID) == [1, 20]


async def test_a_snapshot_keeps_the_messages_that_the_request_left_out(kind):
    if kind is not AgUi:
        pytest.skip("the AI SDK has no snapshots")
    async with served(kind) as (_, _, browser):
        a = browser()
        await a.post(a.body(a.message("one")))
        question = a.message('call pay {"cents": 1}', "m2")
        (ask,) = a.approvals(await a.post(a.body(question)))
        for _ in ("while the answer is open", "after it has ended"):
            frames = await a.post(a.body(question, decide=[(ask, YES)]))
            *_, shown = (event["messages"] for _, event in frames if "messages" in event)
            assert [one["role"] for one in shown] == ["user", "assistant"] * 2
            assert [one["content"] for one in shown[:3]] == [
                "one",
                "re one",
                question["content"],
            ]


async def test_a_call_that_never_ran_is_an_error_after_a_reload(kind):
    async def free() -> str:
        return "done"

    class Mixed(Parrot):
        tools = (pay, free)

    async with served(kind, Mixed) as (_, _, browser):
        a = browser()
        await a.post(a.body(a.message('call free {};call pay {"cents": 1}')))
        await a.http.delete("/one/stream")
        await pause(1)
        history = await a.history()
        if kind is Vercel:
            failed = [one["state"] == "output-error" for one in history[1]["parts"][1:3]]
        else:
            failed = ["error" in one for one in history if one["role"] == "tool"]
        assert failed == [False, True] and not PAID


async def test_a_queued_question_survives_a_reload(kind):
    class Patient(Parrot):
        when_unapproved = "wait"

    async with served(kind, Patient) as (_, _, browser):
        a = browser()
        await a.post(a.body(a.message('call pay {"cents": 1}')))
        queued = asyncio.ensure_future(a.post(a.body(a.message("second", "m2"))))
        await pause(1)
        history = await a.history()
        assert len(history) == 2 and "second" in str(history[1])
        (ask,) = a.approvals(await a.post(a.body(*history)))
        assert "receipt-1" in a.text(await a.post(a.body(*history, decide=[(ask, YES)])))
        assert a.text(await queued) == "re second"


async def test_the_browser_gets_the_arguments_that_an_approval_edited(kind):
    if kind is not AgUi:
        pytest.skip("the AI SDK cannot edit arguments")
    async with served(kind) as (_, _, browser):
        a = browser()
        question = a.message('call pay {"cents": 1}')
        (ask,) = a.approvals(await a.post(a.body(question)))
        frames = await a.post(a.body(question, decide=[(ask, YES | {"editedArgs": {"cents": 9}})]))
        assert PAID == [9] and "receipt-9" in a.text(frames)
        *_, shown = (event["messages"] for _, event in frames if "messages" in event)
        assert shown[-1]["toolCalls"][0]["function"]["arguments"] == '{"cents":9}'


async def test_a_limits_error_names_neither_the_chat_nor_the_provider(kind, caplog):
    async with served(kind, Small) as (_, _, browser):
        a = browser()
        text = a.error(await a.post(a.body(a.message("x" * 2000))))
        assert "too long" in text and "'one'" not in text and "tokens" not in text
        assert "context size" in caplog.text


async def test_stopped_and_failed_answers(kind):
    async with served(kind) as (_, chat, browser):
        a = browser()
        posting = asyncio.ensure_future(a.post(a.body(a.message("word " * 100))))
        await pause(1)
        assert (await a.http.delete("/one/stream")).status_code == 204
        assert {"abort", "RUN_FINISHED"} & {event["type"] for _, event in await posting}
        await pause(1)
        assert await chat.pending() == []
        body = a.body(a.message("fail", "m2"))
        for _ in range(2):
            text = a.error(await a.post(body))
            assert text.startswith("The answer failed (") and "down" not in text
        if kind is Vercel:
            asked = len(ASKED)
            await a.post(body | {"trigger": "regenerate-message"})
            assert len(ASKED) > asked


class City(BaseModel):
    name: str


class Atlas(Chat):
    model = "test"
    output = City


async def test_attachments_dependencies_and_structured_output(kind):
    async def whose(ctx: RunContext[str]) -> str:
        return ctx.deps

    class Mine(Atlas):
        tools = (whose,)

    async with served(kind, Mine, deps_of=lambda request: request.headers["user"]) as made:
        a, url = made[2](), "data:image/png;base64,aGVsbG8="
        frames = await a.post(a.body(a.message("where?", url=url)), user="ann")
        values = [event.get("data") or event.get("value") for _, event in frames]
        assert {"name": "a"} in values and "ann" in str(frames)
        assert "aGVsbG8=" in str((await a.history())[0])


async def test_bad_requests_get_a_clear_status(kind):
    async with served(kind, body_bytes_max=200_000) as (_, _, browser):
        a = browser()
        good = a.message("hi")
        for status, body in [
            *((400, one) for one in (None, [], {}, {"messages": [1]}, {"messages": [good]})),
            (400, a.body()),
            (400, a.body(a.message(" "))),
            (400, a.body({"role": "user"})),
            (400, a.body(a.message("see", url="http://127.0.0.1/a.png"))),
            (400, a.body(good, decide=[("nonsense", YES)])),
            (400, a.body(good, decide=[("1:a:b", {"approved": "yes"})])),
            (404, a.body(good, decide=[("1:a:b", YES)])),
            (400, browser("a", "x" * 101).body(good)),
            (403, browser("a", "secret").body(good)),
            (413, a.body(a.message("x" * 200_000))),
        ]:
            headers = {"content-type": "application/json"}
            response = await a.http.post("/", json=body, headers=headers)
            assert response.status_code == status, (body, response.text)
        surrogate = json.dumps(a.body(a.message("\ud83d")))
        for data in (surrogate, b"{", b"\xff", b"[" * 100_000):
            assert (await a.http.post("/", content=data, headers=headers)).status_code == 400
        assert (await a.http.post("/", content=b"{}")).status_code == 415
        for status, last in ((400, "x"), (400, "0:x:y"), (404, "0:1:y")):
            response = await a.http.get("/one/stream", headers={"Last-Event-ID": last})
            assert response.status_code == status
        assert not ASKED
    for options in ({"protocol": "x"}, {"sdk_version": 5}, {"body_bytes_max": 0}):
        with pytest.raises(quorate.UsageError, match=next(iter(options))):
            ChatApp(print, **{"protocol": kind.protocol, **options})


async def test_only_a_question_creates_a_chat(kind):
    async with served(kind) as (cluster, _, browser):
        page, agents = browser("a", "new"), cluster.hosts["a"].agents
        assert await page.history() == [] and await page.resume() is None
        assert (await page.http.delete("/new/stream")).status_code == 204
        for body in (
            page.body(page.message("hi"), decide=[("1:a:b", YES)]),
            page.body(page.message("hi", "pending:b")),
        ):
            assert (await page.http.post("/", json=body)).status_code == 404
        assert agents.look("new") is None and not agents.dead_letters()
        await page.post(page.body(page.message("hi")))
        assert len(await browser("c", "new").history()) == 2


async def test_an_id_cannot_extend_the_users_name(kind):
    async with served(kind) as (cluster, _, browser):

        def chat_of(request, id_):
            return cluster.hosts["a"].agents.get(Parrot, f"chat:acme:{id_}")

        page = kind(ChatApp(chat_of, protocol=kind.protocol))
        assert (await page.http.get("/ann:7/messages")).status_code == 400
        assert await browser("a", "whole:name").history() == []


@pytest.mark.filterwarnings("ignore:AG-UI content")
async def test_a_request_is_admitted_before_it_is_validated_and_its_work_is_bounded(kind):
    async with served(kind) as (_, _, browser):
        escapes = "data:a/b;base64," + "%41" * 200_000
        for status, chat_id, parts in [
            (403, "secret", [{"type": 0}] * 20_000),
            (413, "secret", [{}] * 300_000),
            (413, "one", [0] * 60_000),
            (400, "one", [{"type": "file", "mediaType": "a/b", "url": escapes}]),
            (400, "one", [{"type": "text"}] * 4000),
            (400, "one", [{"type": "text", "x" * 500_000: "x" * 500_000}]),
        ]:
            page = browser("a", chat_id)
            field = "parts" if kind is Vercel else "content"
            body = page.body(page.message("") | {field: parts})
            request = page.http.build_request("POST", "/", json=body)
            tracemalloc.start()
            try:
                assert (await page.http.send(request)).status_code == status
                assert tracemalloc.get_traced_memory()[1] < 20 << 20
            finally:
                tracemalloc.stop()


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
async def test_only_values_outside_strings_count_against_the_limit(kind, encoding, monkeypatch):
    monkeypatch.setattr(app, "BODY_VALUES_MAX", 100)

    async with served(kind) as (_, _, browser):
        page, headers = browser(), {"content-type": "application/json"}
        for text in ('1,"[a]",{b},\\"' * 200, "," * 200 + "\\", "\u222c"):
            for status, count in ((200, 1), (413, 100)):
                body = page.body(page.message(text)) | {text: [text, *[0] * count, ""]}
                data = json.dumps(body, indent=1, ensure_ascii=False).encode(encoding)
                response = await page.http.post("/", content=data, headers=headers)
                assert response.status_code == status


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "latin-1"])
async def test_a_body_that_is_not_utf_8_is_refused(kind, encoding):
    async with served(kind) as (_, _, browser):
        page, headers = browser(), {"content-type": "application/json"}
        data = json.dumps(page.body(page.message("é")), ensure_ascii=False).encode(encoding)
        response = await page.http.post("/", content=data, headers=headers)
        assert response.status_code == 400 and "UTF-8" in response.text


@pytest.mark.filterwarnings("ignore:AG-UI content")
def test_validation_before_authentication_is_caught(kind, monkeypatch):
    read = ChatApp._read

    async def read_and_parse(self, request):
        self._parse(body := await read(self, request))
        return body

    monkeypatch.setattr(ChatApp, "_read", read_and_parse)
    with pytest.raises(AssertionError, match="== 403"):
        run_test(
            test_a_request_is_admitted_before_it_is_validated_and_its_work_is_bounded, kind=kind
        )


def test_a_read_that_creates_a_chat_is_caught(kind, monkeypatch):
    monkeypatch.setattr(history, "pending", lambda chat: chat.pending())
    with pytest.raises(AssertionError, match=r"look\('new'\)"):
        run_test(test_only_a_question_creates_a_chat, kind=kind)


def test_an_unchecked_colon_is_caught(kind, monkeypatch):
    monkeypatch.setattr(ChatApp, "_chat", lambda self, *args: app._called(self._chat_of, *args))
    with pytest.raises(AssertionError, match="200 == 400"):
        run_test(test_an_id_cannot_extend_the_users_name, kind=kind)


@pytest.mark.filterwarnings("ignore:AG-UI content")
def test_decoding_any_number_of_values_is_caught(kind, monkeypatch):
    monkeypatch.setattr(app, "_has_too_many_values", lambda text: False)
    with pytest.raises(AssertionError, match="403 == 413"):
        run_test(
            test_a_request_is_admitted_before_it_is_validated_and_its_work_is_bounded, kind=kind
        )
