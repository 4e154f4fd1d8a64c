"""What a model request carries, and what its caller and telemetry learn of it."""

from contextlib import nullcontext

import pydantic_ai
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from pydantic_ai.capabilities import Instrumentation
from pydantic_ai.messages import ModelResponse, TextPart
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.instrumented import InstrumentationSettings
from pydantic_ai.models.wrapper import WrapperModel

import quorate
from quorate.ai import Chat, events_of
from quorate.hosts.ai import private_api
from quorate.hosts.runs.replay import body
from quorate.hosts.runs.rows import StepRow
from tests.async_tests import run_test
from tests.hosts.ai.browsers import AgUi, Vercel
from tests.hosts.ai.models import ASKED, PARROT, pay
from tests.hosts.ai.requests_support import Advice, is_pair
from tests.hosts.ai.web_support import served
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow


def recording(headers=None, *, is_down=False):
    async def respond(messages, info):
        ASKED.append(dict(info.model_settings or {}))
        if is_down:
            raise pydantic_ai.ModelHTTPError(503, "down")
        return ModelResponse([TextPart("ok")])

    async def stream(messages, info):
        yield (await respond(messages, info)).text

    settings = headers and {"extra_headers": headers}
    return FunctionModel(respond, stream_function=stream, settings=settings)


def headers_sent(chosen, questions=1, **args):
    class Helper(Chat):
        model = chosen

    async def scenario():
        async with one_on_b(Helper, args=args) as (_, chat):
            for _ in range(questions):
                await chat.say("x" * 60)

    ASKED.clear()
    run_scenario(scenario())
    return [settings["extra_headers"] for settings in ASKED]


def test_each_fallback_model_sends_its_own_headers_and_the_key(monkeypatch):
    inner = FallbackModel(recording(is_down=True), recording({"B": "2"}))
    model = FallbackModel(recording({"A": "1"}, is_down=True), WrapperModel(inner))
    first, key, last = headers_sent(model)
    assert list(key) == ["Idempotency-Key"]
    assert (first, last) == (key | {"A": "1"}, key | {"B": "2"})
    monkeypatch.delattr(private_api.KeyedSettings, "__ror__")  # an injected bug
    assert "A" not in headers_sent(model)[0]


def test_the_key_gives_way_to_the_users_headers():
    class Copying(WrapperModel):
        def request_stream(self, messages, settings, *args, **kwargs):
            return super().request_stream(messages, dict(settings or {}), *args, **kwargs)

    assert headers_sent(Copying(FallbackModel(recording({"A": "1"})))) == [{"A": "1"}]
    assert headers_sent(recording({"idempotency-key": "k"})) == [{"idempotency-key": "k"}]


def test_a_summary_has_the_chats_model_settings():
    settings = {"extra_headers": {"A": "1"}, "temperature": 0}
    sent = headers_sent(recording(), 2, model_settings=settings, context_chars_max=100)
    assert [headers["A"] for headers in sent] == ["1"] * 3
    assert len({headers["Idempotency-Key"] for headers in sent}) == 3
    assert all(request["temperature"] == 0 for request in ASKED)


def test_the_limits_of_answers_do_not_truncate_a_summary():
    limits = {"max_tokens": 30, "stop_sequences": ["."], "anthropic_thinking": {"budget_tokens": 9}}
    headers_sent(recording(), 2, model_settings=limits, context_chars_max=100)
    assert [len(limits.keys() & request.keys()) for request in ASKED] == [3, 0, 3]


@pytest.mark.parametrize("has_bug", [False, True])
async def test_a_replay_adds_no_spans(has_bug, monkeypatch):
    if has_bug:
        monkeypatch.setattr(pydantic_ai.durable_exec, "replay_scope", nullcontext)
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    tracing = Instrumentation(InstrumentationSettings(tracer_provider=provider))
    agent = quorate.ai.durable(pydantic_ai.Agent(PARROT, tools=[pay], capabilities=[tracing]))

    class Desk(quorate.Agent):
        @quorate.durable
        async def work(self):
            await agent.run('call pay {"cents": 1}')
            await quorate.receive("go")
            await agent.run("more")

    async with one_on_b(Desk) as (cluster, desk):
        run = await cluster.hosts["a"].runs.start(desk.work())
        await pause(8)
        await cluster.kill("b")
        await run.send("go", retry=5)
        await run
    # Two agent runs, three requests and one tool call.
    assert len(exporter.get_finished_spans()) == (10 if has_bug else 6)


@pytest.mark.parametrize(
    ("kind", "reason"), [(Vercel, "stop"), (Vercel, "content_filter"), (AgUi, "length")]
)
async def test_every_reader_learns_why_the_model_stopped(kind, reason):
    async with served(kind, Advice) as (cluster, chat, browser):
        runs, page = cluster.hosts["a"].runs, browser()
        run = await runs.start(chat.say(reason))
        output, _ = reply = await run
        assert (output, reply.finish_reason) == (f"re {reason}", reason), "a reason is lost"
        assert is_pair(await runs.get(run.id))
        for handle in (run, runs.get(run.id)):
            *_, end = [event async for event in events_of(handle)]
            assert end.reply.finish_reason == reason
        assert (await chat.padded(reason)).finish_reason == reason
        frames = await page.post(page.body(page.message(reason)))
        final = frames[-2][1] if kind is Vercel else frames[-1][1]["result"]
        assert final["finishReason"] == reason.replace("_", "-")


async def test_a_replay_has_the_finish_reason():
    async with one_on_b(Advice) as (cluster, chat):
        run = await cluster.hosts["a"].runs.start(chat.relay("length"))
        async for progress in run.watch():
            if progress.step == "untyped":
                assert is_pair(progress.value)
                break
        await cluster.kill("b")
        await run.send("go", retry=5)
        assert (await run).finish_reason == "length"


def test_a_run_that_drops_the_finish_reason_is_caught(monkeypatch):
    monkeypatch.setattr(body, "note_of", lambda _: "")
    with pytest.raises(AssertionError, match="a reason is lost"):
        run_test(test_every_reader_learns_why_the_model_stopped, kind=Vercel, reason="length")


def test_a_step_that_drops_the_finish_reason_is_caught(monkeypatch):
    encode = StepRow.encode
    monkeypatch.setattr(StepRow, "encode", lambda row: encode(row._replace(note="")))
    with pytest.raises(quorate.AgentError, match="a reason is lost"):
        run_test(test_a_replay_has_the_finish_reason)
