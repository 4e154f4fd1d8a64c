"""A long conversation does not hold the event loop for all of its work at once."""

import asyncio
from collections import Counter

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.ai import chat as chat_module
from quorate.hosts.ai import conversation, transcript
from quorate.hosts.ai.transcript import Transcript
from quorate.hosts.runs.replay.scheduler import BodyScheduler
from tests.hosts.ai.support import Parrot
from tests.scenarios import FAST, run_scenario

EXCHANGES = 12


class Compacted(Parrot):
    async def compact(self):
        await self._room.compact(await self._transcript.read(), 0)

    async def read_cold(self):
        return len((await Transcript(self._activation, self._pending_runs).read()).entries)


class Observer(quorate.Agent):
    queue = None
    """The simulator's queue, through which a body takes processor time."""

    @quorate.durable
    async def sees_callback(self, busy_s):
        called = []
        asyncio.get_running_loop().call_soon(called.append, True)
        self.queue.work(busy_s)
        for _ in range(3):
            await asyncio.sleep(0)
        return bool(called)


async def most_entries_in_a_callback(monkeypatch):
    async with VirtualCluster.local(1, **FAST) as cluster:
        agents = cluster.hosts["a"].agents
        agents.register(Compacted)
        await agents.ready()
        chat = agents.get(Compacted, "chat")
        await chat.load([conversation.exchange([])] * EXCHANGES)
        await chat.compact()
        callbacks, entry_of = Counter(), conversation.entry_of

        def counted(*args):
            callbacks[cluster.world.queue.count] += 1
            return entry_of(*args)

        monkeypatch.setattr(conversation, "entry_of", counted)
        assert await chat.read_cold() == EXCHANGES
        return max(callbacks.values())


@pytest.mark.parametrize(
    ("limit", "most"), [(3, 3), (10**9, EXCHANGES)], ids=["correct", "injected bug"]
)
def test_a_compacted_conversation_is_decoded_in_slices(monkeypatch, limit, most):
    monkeypatch.setattr(transcript, "RESTORED_ENTRIES", limit)
    assert run_scenario(most_entries_in_a_callback(monkeypatch)) == most


async def most_rounds_in_a_callback(monkeypatch):
    async with VirtualCluster.local(1, **FAST) as cluster:
        agents = cluster.hosts["a"].agents
        agents.register(Parrot)
        await agents.ready()
        talk = agents.get(Parrot, "chat")
        await talk.say("Hello")
        callbacks, run_round = Counter(), BodyScheduler._run_round

        def counted(body):
            callbacks[cluster.world.queue.count] += 1
            run_round(body)

        monkeypatch.setattr(BodyScheduler, "_run_round", counted)
        await talk.say("Again")
        return max(callbacks.values())


@pytest.mark.parametrize(("limit", "is_sliced"), [(1, True), (10**9, False)])
def test_a_long_context_is_prepared_in_several_callbacks(monkeypatch, limit, is_sliced):
    monkeypatch.setattr(chat_module, "LONG_CONTEXT_MESSAGES", limit)
    assert (run_scenario(most_rounds_in_a_callback(monkeypatch)) < 10) == is_sliced


async def test_a_body_cannot_tell_how_long_its_rounds_take(monkeypatch):
    async with VirtualCluster.local(1, **FAST) as cluster:
        monkeypatch.setattr(Observer, "queue", cluster.world.queue)
        agents = cluster.hosts["a"].agents
        agents.register(Observer)
        await agents.ready()
        observer = agents.get(Observer, "observer")
        assert await observer.sees_callback(0) == await observer.sees_callback(0.05)
