"""A long conversation does not hold the event loop for all of its work at once."""

import asyncio
from collections import Counter

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.runs.replay import scheduler, sequencer
from quorate.hosts.ai import conversation, transcript
from quorate.hosts.ai.transcript import Transcript
from tests.hosts.ai.support import Parrot
from tests.scenarios import FAST, run_scenario

EXCHANGES = 12


class Compacted(Parrot):
    async def compact(self):
        await self._room._rebase(await self._transcript.read(), 0)

    async def read_cold(self):
        return len((await Transcript(self._activation, self._pending_runs).read()).entries)


class Busy(quorate.Agent):
    queue = None
    """The simulator's queue, whose count identifies a callback of the loop."""

    @quorate.durable
    async def work(self, rounds):
        """Take as long as a library does to prepare a long conversation, in several phases."""
        callbacks = Counter()
        for _ in range(rounds):
            self.queue.work(0.02)
            callbacks[self.queue.count] += 1
            await asyncio.sleep(0)
        return max(callbacks.values())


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


async def most_rounds_in_a_callback(monkeypatch, rounds):
    async with VirtualCluster.local(1, **FAST) as cluster:
        monkeypatch.setattr(Busy, "queue", cluster.world.queue)
        agents = cluster.hosts["a"].agents
        agents.register(Busy)
        await agents.ready()
        return await agents.get(Busy, "busy").work(rounds)


def test_a_body_yields_to_the_loop_after_a_slow_round(monkeypatch):
    assert run_scenario(most_rounds_in_a_callback(monkeypatch, 5)) == 1


def test_injected_bug_a_body_ignores_the_time(monkeypatch):
    monkeypatch.setattr(sequencer, "BUSY_S", 1000)
    assert run_scenario(most_rounds_in_a_callback(monkeypatch, 5)) == 5


@pytest.mark.parametrize("until", [-1.0, 1.0], ids=["pausing", "not pausing"])
async def test_pauses_do_not_change_when_a_body_counts_as_spinning(until):
    body = scheduler.BodyScheduler(asyncio.get_running_loop(), float, None, None)
    rounds = []

    def spin():
        rounds.append(None)
        body._ready.append(scheduler.ReadyCallback(spin, (), None))

    body.push(spin)
    try:
        while not body.settle(until):
            pass
    finally:
        body.run_started()
    assert (len(rounds), body.io_count) == (scheduler.ROUNDS_TO_SETTLE, 1)
