"""A graceful stop repeats no model request and no tool."""

import asyncio

import pytest

import quorate
from quorate.ai import Chat
from tests.hosts.ai.models import ASKED, PAID, PARROT
from tests.hosts.ai.support import texts
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow


async def pay(cents: int) -> str:
    PAID.append(cents)
    await pause(8)
    return "paid"


class Cashier(Chat):
    model = PARROT
    tools = (pay,)


async def test_a_chat_with_waiting_questions_moves_after_its_running_tool():
    async with one_on_b(Cashier) as (cluster, chat):
        runs, now = cluster.hosts["a"].runs, asyncio.get_running_loop().time

        async def ask(numbers):
            return [await runs.start(chat.say(f'call pay {{"cents": {n}}}')) for n in numbers]

        answers = await ask(range(4))
        while not PAID:
            await pause(0.1)
        began, stopping = now(), asyncio.create_task(cluster.stop_host("b"))
        await pause(1)
        answers += await ask(range(4, 10))
        await stopping
        assert 7 < now() - began < 10
        await asyncio.gather(*answers)
        assert list(range(10)) == PAID
        assert len(ASKED) == 20
        assert (await texts(chat)).count("got paid") == 10


async def test_a_streamed_answer_does_not_begin_again():
    async with one_on_b(Cashier) as (cluster, chat):
        question, tokens, stopping = " ".join(["word"] * 50), [], None
        async for token in chat.say(question):
            assert not isinstance(token, quorate.TakenBack)
            tokens.append(token)
            stopping = stopping or asyncio.create_task(cluster.stop_host("b"))
        await stopping
        assert "".join(tokens) == f"re {question}"
        assert len(ASKED) == 1
