"""Chats take their tokens from a limit of the cluster."""

import asyncio

import pytest

import quorate
from quorate.hosts.ai import budget
from tests.core.coordination.guards.hosts import now
from tests.core.coordination.guards.support import is_free
from tests.hosts.ai.models import ASKED
from tests.hosts.ai.support import Parrot, Till
from tests.hosts.runs.hosts import one_on_b, pause


async def test_an_answer_takes_what_it_used_once_though_it_is_replayed():
    args = {"budget": {"name": "model", "amount": 5000}, "ask_first": ["pay"]}

    async with one_on_b(Parrot, Till, args=args) as (cluster, chat):
        host = cluster.hosts["a"]
        answer = asyncio.ensure_future(chat.say('call pay {"cents": 5}'))
        await pause(4)
        await cluster.kill("b")
        (ask,) = await chat.options(timeout=30, retry=30).approvals()
        await chat.approve(ask.call_id)
        left = 5000 - sum((await answer).usage)
        await pause(4)
        assert len(ASKED) == 2
        assert not await is_free(host.limit("model"), left + 1)
        assert await is_free(host.limit("model"), left)


async def test_a_request_waits_for_its_tokens_and_one_that_never_fits_is_refused():
    args = {"budget": "model", "model_settings": {"max_tokens": 100}}

    async with one_on_b(Parrot, Till, args=args) as (cluster, chat):
        await cluster.hosts["c"].limit("model", 500, per=5).take(450)
        began = now()
        assert (await chat.say("hello")).output == "re hello"
        assert now() - began > 5
        with pytest.raises(quorate.LimitExceeded, match="allows 500"):
            await chat.say("x" * 500 * budget.CHARS_PER_TOKEN)
        assert len(ASKED) == 1
        with pytest.raises(quorate.StartFailed, match="budget must be the name of a limit"):
            await cluster.hosts["a"].agents.start(Parrot, "two", args={"budget": 500})
