"""A host with many agents unloads those that cannot tell, and no others."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.activation import activations
from tests.hosts.runs.hosts import pause
from tests.scenarios import run_scenario


class Stored(quorate.Agent):
    async def add(self):
        total = await self.state.get("total", default=0) + 1
        await self.state.put("total", total)
        return total


class WithAttribute(quorate.Agent):
    total = 0

    async def add(self):
        self.total += 1
        return self.total


class WithLocal(quorate.Agent):
    async def add(self):
        return self.state.local.update("total", lambda total: total + 1, 0)


class WithHook(Stored):
    async def on_activate(self):
        await self.state.put("total", 0)


class Resident(Stored):
    idle_after_s = None


async def unloaded():
    classes = {cls.__name__: cls for cls in (Stored, WithAttribute, WithLocal, WithHook, Resident)}
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        for total in (1, 2):
            for name, cls in classes.items():
                assert await host.agents.get(cls, name).add() == total
            await pause(5)
        return classes.keys() - host.runtime.agents.live.keys()


def test_only_a_crowd_unloads_agents_early_and_none_notices(monkeypatch):
    assert not run_scenario(unloaded())
    monkeypatch.setattr(activations, "CROWD_AGENTS", 2)
    assert run_scenario(unloaded()) == {"Stored"}
    monkeypatch.setattr(activations, "_keeps_nothing_in_memory", lambda activation: True)
    with pytest.raises(AssertionError):
        run_scenario(unloaded())
