"""An agent on a non-owner keeps reading its state after keys of another store were lost."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.store.lost_keys import LostKeys
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario


class Note(quorate.Agent):
    consistency = "eventual"

    async def write(self):
        await self.state.put("text", self.name)

    async def read(self):
        return await self.state.get("text")


async def reads_after_a_loss():
    async with VirtualCluster.local(5, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Note)
        a = cluster.hosts["a"]
        names = [f"note{number}" for number in range(8)]
        notes = [await a.agents.start(Note, name, hints={"host": "a"}) for name in names]
        for note in notes:
            await note.write()
        await pause(1)
        plane = a.runtime.stores.request_handler.plane
        await plane.lost_keys.record(["gone"], plane.replica.hlc.now(0))
        return [await note.read() for note in notes] == names


def test_reads_do_not_fail():
    assert run_scenario(reads_after_a_loss())


def test_injected_bug_the_internal_session_does_not_know_the_loss(monkeypatch):
    monkeypatch.setattr(LostKeys, "unknown_to", lambda self, past: self.latest)
    with pytest.raises(quorate.SessionLost):
        run_scenario(reads_after_a_loss())
