"""The checkpoint of an abandoned move is not restored when the agent arrives later."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.activation.activations import Activations
from tests.scenarios import FAST, run_scenario


class Cold(quorate.Agent):
    migration = "cold_start"
    memory = "fresh"

    async def on_restore(self, checkpoint):
        self.memory = checkpoint

    async def recall(self):
        return self.memory


async def memory_after_abandoned_move(late):
    async with VirtualCluster.local(3, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Cold)
        a, b = cluster.hosts["a"], cluster.hosts["b"]
        agent = await a.agents.start(Cold, "cold", hints={"host": "a"})
        await agent.recall()
        record = a.runtime.group.machine.agent("cold")
        leftover = ("cold", record.life, record.epoch, ("stale", {}))
        if not late:
            b.runtime.agents.parts.activations.prepare(*leftover)
        await a.agents.move("cold", "c")
        await b.kv.get("any")
        if late:
            b.runtime.agents.parts.activations.prepare(*leftover)
        await a.agents.move("cold", "b")
        return await agent.recall()


@pytest.mark.parametrize("late", [False, True])
def test_an_outdated_checkpoint_is_dropped(late):
    assert run_scenario(memory_after_abandoned_move(late)) == "fresh"


def test_injected_bug_the_checkpoint_is_kept(monkeypatch):
    monkeypatch.setattr(Activations, "forget", lambda self, name, life: None)
    assert run_scenario(memory_after_abandoned_move(late=False)) == "stale"
