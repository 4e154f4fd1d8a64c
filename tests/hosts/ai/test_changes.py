"""Following a chat with `GET /{id}/changes`, in virtual time."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from quorate import ai
from quorate.hosts.ai.transcript import Transcript
from quorate.hosts.ai.web import changes
from tests.async_tests import run_test
from tests.hosts.ai.following import EventSource
from tests.hosts.ai.models import PARROT
from tests.hosts.ai.web_support import Parrot
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow

PAY = 'call pay {"cents": 5}'
LONG = "word " * 100
PROMPT_S = 0.5
POLLED_S = changes.POLL_S + PROMPT_S
RECONNECTED_S = changes.RESPONSE_S + PROMPT_S


class Office(ai.Chat):
    model = PARROT
    tools = (ai.specialist(Parrot, "billing"),)


@asynccontextmanager
async def following(host, cls=Parrot, chat_id="one"):
    source = EventSource(host, cls, chat_id)
    task = asyncio.ensure_future(source.run())
    try:
        assert await source.count_within(PROMPT_S) == 1
        yield source
    finally:
        source.closed.set()
        await asyncio.wait_for(task, PROMPT_S)


async def test_each_change_is_reported_and_nothing_else():
    async with (
        one_on_b(Parrot) as (cluster, _),
        following(cluster.hosts["c"], chat_id="new") as page,
    ):
        host = cluster.hosts["a"]
        chat = host.agents.get(Parrot, "new")
        assert await page.count_within(10) == 0 and host.agents.count("new") == 0
        run = await host.runs.start(chat.say(LONG))
        assert await page.count_within(PROMPT_S), "a question is not reported"
        assert await page.count_within(7) == 0, "tokens are not changes"
        await run
        assert await page.count_within(PROMPT_S)
        for ask in (chat.regenerate, lambda: chat.say("edited", replaces=1)):
            await ask()
            assert await page.count_within(PROMPT_S)
        entries = [entry async for entry in chat.export()]
        for change in (lambda: chat.cut(0), lambda: chat.load(entries), chat.delete):
            await change()
            assert await page.count_within(RECONNECTED_S)
        assert await page.count_within(10) == 0 and host.agents.count("new") == 0


def test_a_missing_subscription_is_noticed(monkeypatch):
    monkeypatch.setattr(changes, "OPEN_RUNS", "other")
    with pytest.raises(AssertionError, match="a question is not reported"):
        run_test(test_each_change_is_reported_and_nothing_else)


async def test_a_stopped_answer_is_reported_to_a_page_that_was_offline():
    async with one_on_b(Parrot) as (cluster, chat):
        page = EventSource(cluster.hosts["c"], Parrot, "one")
        await page.connect()
        await cluster.hosts["a"].runs.start(chat.say(LONG))
        await pause(1)
        await chat.interrupt()
        await pause(1)
        await page.connect()
        assert len(page.ids) == 2


@pytest.mark.parametrize(
    ("cls", "question"),
    [(Parrot, PAY), (Office, r'call billing {"task": "call pay {\"cents\": 5}"}')],
)
async def test_approvals_are_reported(cls, question):
    async with one_on_b(cls) as (cluster, chat), following(cluster.hosts["c"], cls) as page:
        await cluster.hosts["a"].runs.start(chat.say(question))
        assert await page.count_within(POLLED_S)
        (approval,) = await chat.approvals()
        assert page.ids[-1].decode() == await chat.read_page_version()
        assert await page.count_within(10) == 0
        await chat.approve(approval.call_id)
        assert await page.count_within(POLLED_S)


async def test_one_of_two_decisions_is_reported():
    async with one_on_b(Parrot) as (cluster, chat), following(cluster.hosts["c"]) as page:
        await cluster.hosts["a"].runs.start(chat.say(f"{PAY};{PAY}"))
        await page.count_within(POLLED_S)
        await chat.approve((await chat.approvals())[0].call_id)
        assert await page.count_within(POLLED_S) == 1


@pytest.mark.parametrize("fault", ["kill", "stop_host"])
async def test_following_goes_on_without_the_host_of_the_chat(fault):
    async with one_on_b(Parrot) as (cluster, chat), following(cluster.hosts["c"]) as page:
        now = asyncio.get_running_loop().time
        began = now()
        await getattr(cluster, fault)("b")
        assert now() - began < changes.RESPONSE_S / 2, "the page delays the stop"
        assert await page.count_within(30) == 0
        await chat.say("a b")
        assert await page.count_within(PROMPT_S)


async def test_a_response_ends_in_time_for_a_stop_of_its_own_host():
    async with one_on_b(Parrot) as (cluster, _):
        response = asyncio.ensure_future(EventSource(cluster.hosts["c"], Parrot, "one").connect())
        await pause(1)
        await cluster.stop_host("c")
        await asyncio.wait_for(response, changes.RESPONSE_S)
        assert response.exception() is None


async def test_an_idle_page_costs_one_call_for_each_response_and_reads_no_message(monkeypatch):
    async with one_on_b(Parrot) as (cluster, chat):
        await chat.say("a b")
        monkeypatch.delattr(Transcript, "read")
        calls = []
        monkeypatch.setattr(
            "quorate.hosts.ai.chat.digest", lambda *values: calls.append(values) or "same"
        )
        async with following(cluster.hosts["c"]):
            await pause(4 * changes.RESPONSE_S)
        assert len(calls) <= 6


@pytest.mark.parametrize("delay_s", [0.0001, 0.001])
async def test_a_first_call_starts_a_chat_that_a_page_is_just_looking_for(delay_s):
    async with one_on_b(Parrot) as (cluster, _):
        for host in cluster.hosts.values():
            chat_id = f"new-{host.id}"
            response = asyncio.ensure_future(EventSource(host, Parrot, chat_id).connect())
            await pause(delay_s)
            assert await host.agents.get(Parrot, chat_id).pending() == []
            await response
