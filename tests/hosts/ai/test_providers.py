"""Providers and tools that fail, token metrics, and the size of an answer's run."""

import asyncio
import re
from contextlib import asynccontextmanager
from pydoc_data.topics import topics

import pytest
from pydantic_ai.exceptions import ModelHTTPError, ModelTimeoutError
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

import quorate
from quorate import ai
from quorate.hosts.ai import stream_timeout
from quorate.hosts.runs import output
from quorate.hosts.runs.rows import PIECES, RUNS, STEPS
from quorate.hosts.server import metric_names
from tests.hosts.ai.browsers import AgUi, Vercel
from tests.hosts.ai.models import ASKED, PARROT
from tests.hosts.ai.web_support import served
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow

PROSE = " ".join(topics["objects"].split())[:3000]
TOKENS = re.findall(r" ?\w{1,5}|.", PROSE)


async def respond(messages, info):
    ASKED.append(asyncio.get_running_loop().time())
    match messages[-1].parts[-1].content.split():
        case ["status", status, seconds] if ASKED[-1] - ASKED[0] <= int(seconds):
            raise ModelHTTPError(int(status), "model", "key sk-secret")
        case ["silent", before_s, within_s]:
            await pause(int(before_s) * (len(ASKED) == 1))
            yield "Well, "
            await pause(int(within_s) * (len(ASKED) == 1))
        case ["prose", gap_s]:
            for token in TOKENS:
                await pause(float(gap_s))
                yield token
            return
    yield "ok"


class Caching(FunctionModel):
    @asynccontextmanager
    async def request_stream(self, *args, **kwargs):
        async with super().request_stream(*args, **kwargs) as response:
            response.usage.cache_read_tokens = 7
            yield response


class Flaky(ai.Chat):
    model = Caching(stream_function=respond, model_name="flaky")


async def test_an_answer_outlasts_an_outage_of_a_minute():
    async with one_on_b(Flaky) as (_, chat):
        assert (await chat.say("status 503 60")).output == "ok"
        ASKED.clear()
        await chat.configure(retry=4)
        with pytest.raises(ModelHTTPError):
            await chat.say("status 503 60")
        assert len(ASKED) == 4
        for wrong in (0, "often", {"attempts": 3}):
            with pytest.raises(quorate.UsageError, match="retry"):
                await chat.configure(retry=wrong)


async def test_the_last_attempt_keeps_its_error_after_a_failover():
    async with one_on_b(Flaky, args={"retry": {"tries": 3, "delay": 4}}) as (cluster, chat):
        run = await cluster.hosts["a"].runs.start(chat.say("status 503 999"))
        await pause(1)
        await cluster.kill("b")
        with pytest.raises(ModelHTTPError):
            await run
        assert len(ASKED) == 3


class OwnRetry(Flaky):
    async def retry(self) -> str:
        return "mine"


async def test_a_chat_with_an_invalid_retry_does_not_start():
    async with one_on_b(Flaky) as (cluster, _):
        agents = cluster.hosts["a"].agents
        with pytest.raises(quorate.StartFailed, match="retry is not a valid policy"):
            await agents.start(Flaky, "other", args={"retry": "politely"})


async def test_a_stored_chat_with_an_invalid_retry_gets_the_default(monkeypatch):
    monkeypatch.setattr("quorate.hosts.ai.chat.settings_of", lambda _: None)
    async with one_on_b(Flaky, args={"retry": "politely"}) as (_, chat):
        monkeypatch.undo()
        assert (await chat.say("status 503 1")).output == "ok"


async def test_a_subclass_keeps_its_own_method_retry():
    async with one_on_b(OwnRetry) as (_, chat):
        assert (await chat.say("status 503 1")).output == "ok"
        assert await chat.retry() == "mine"


@pytest.mark.parametrize(
    ("silence", "timeout_s", "requests"),
    [("0 20", None, 2), ("20 0", None, 1), ("9 0", 5, 2), ("0 9", 5, 2), ("4 4", 5, 1)],
)
async def test_only_a_silent_stream_is_retried(silence, timeout_s, requests, monkeypatch):
    monkeypatch.setattr(stream_timeout, "TEXT_SILENCE_MAX_S", 10)
    async with one_on_b(Flaky, args={"model_settings": {"timeout": timeout_s}}) as (_, chat):
        assert [token async for token in chat.say(f"silent {silence}")] == ["Well, ", "ok"]
        assert len(ASKED) == requests


def tokens_of(host, model="flaky"):
    return {
        dict(labels)["kind"]: value
        for name, labels, value in metric_names.current(host.statistics())
        if name == "quorate_agents_runs_models_tokens_total" and ("model", model) in labels
    }


async def test_finished_failed_and_stopped_answers_count_their_tokens():
    args = {"model_settings": {"timeout": 5}, "retry": 1}
    async with one_on_b(Flaky, args=args) as (cluster, chat):
        host, usage = cluster.hosts["b"], (await chat.say("hello")).usage
        assert tokens_of(host) == {"input": usage[0], "output": usage[1], "cached": 7}
        ASKED.clear()
        with pytest.raises(ModelTimeoutError, match="silent for 5"):
            await chat.say("silent 0 9")
        assert tokens_of(host)["cached"] == 14
        await host.runs.start(chat.say("prose 0.1"))
        await pause(3)
        await chat.interrupt()
        await pause(1)
        assert tokens_of(host)["cached"] == 21 and tokens_of(host)["output"] > 20


async def connect() -> str:
    raise ConnectionError("password sk-secret")


class Vault(quorate.Agent):
    async def unlock(self) -> str:
        raise KeyError("sk-secret")


class Tools(ai.Chat):
    model = PARROT
    tools = (connect, ai.tools_of(Vault, "vault", "unlock"))


async def test_a_replay_counts_no_tokens():
    async with one_on_b(Tools, Vault) as (cluster, chat):
        run, counts = await cluster.hosts["a"].runs.start(chat.say("call connect {}")), []
        for _ in range(2):
            with pytest.raises(ConnectionError):
                await run
            counts.append(tokens_of(cluster.hosts["b"], PARROT.model_name))
            await run.retry()
        assert counts[0] == counts[1] != {}


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("kind", [Vercel, AgUi])
@pytest.mark.parametrize(
    ("cls", "question", "ending"),
    [
        (Flaky, "status 503 99", "). Try again later."),
        (Flaky, "status 401 99", "). Trying again is unlikely to help."),
        (Tools, "call connect {}", "(tool 'connect' raised ConnectionError). Check its effect"),
    ],
)
async def test_a_page_gets_the_cause_and_advice_but_no_secret(kind, cls, question, ending):
    async with served(kind, cls) as (_, chat, browser):
        await chat.configure(retry=2)
        page = browser()
        frames = await page.post(page.body(page.message(question)))
        assert ending in page.error(frames)
        assert "sk-secret" not in str([frames, await page.history()])


async def discreet(messages, info):
    if (last := messages[-1].parts[-1]).part_kind == "tool-return":
        ASKED.append(last.content)
        yield "Sorry."
    else:
        yield {0: DeltaToolCall("unlock", "{}")}


class Discreet(Tools):
    model = FunctionModel(stream_function=discreet)


@pytest.mark.parametrize("kind", [Vercel, AgUi])
async def test_only_the_model_gets_the_message_of_an_agents_error(kind):
    async with served(kind, Discreet) as (_, _, browser):
        page = browser()
        for shown in (await page.post(page.body(page.message("Hi"))), await page.history()):
            assert "The tool raised KeyError." in str(shown) and "sk-secret" not in str(shown)
        assert ASKED == ["The tool raised KeyError: 'sk-secret'"]


async def stored_bytes(gap_s, *, kills=False):
    """Return the size of an answer's run, after checking every kind of reader."""
    async with one_on_b(Flaky) as (cluster, chat):
        question = chat.options(request_id="once").say
        slow, live = question(f"prose {gap_s}"), []
        assert await anext(slow) == TOKENS[0]
        run = cluster.hosts["a"].runs.get((await chat.pending())[0].run)
        async for token in run.pieces():
            live.append(token)
            if kills and len(live) == 290:
                await cluster.kill("b")
        assert live == TOKENS == [token async for token in question(f"prose {gap_s}")]
        assert [token async for token in slow] == TOKENS[1:]
        for after in (0, 99, 100, 500, len(TOKENS)):
            assert [token async for token in run.pieces(after=after)] == TOKENS[after:]
            *deltas, _ = [event async for event in ai.events_of(run, after=after)]
            assert [delta.text for delta in deltas] == TOKENS[after:]
        assert len(ASKED) == 1 + kills
        machine = run._service._group.machine
        rows = [row for ns in (RUNS, STEPS, PIECES) for row in machine.kv_rows(run.id, ns)]
        return sum(len(row.key) + len(row.value) + 50 for row in rows)  # 50 for its header


@pytest.mark.heavy_if(lambda gap_s: gap_s == 0.02)
@pytest.mark.parametrize(("gap_s", "kills"), [(0.001, False), (0.02, False), (0.06, True)])
async def test_a_finished_run_is_below_five_times_its_answer(gap_s, kills):
    assert await stored_bytes(gap_s, kills=kills) < 5 * len(PROSE)


async def test_injected_bug_rows_are_not_merged(monkeypatch):
    monkeypatch.setattr(output, "SAVED_BYTES_MIN", 1 << 30)
    assert await stored_bytes(0.02) > 20 * len(PROSE)
