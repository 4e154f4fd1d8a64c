"""An event bus: subscribe to "agent.lifecycle.*", publish "agent.lifecycle.started"."""

import pytest

import quorate


class Worker(quorate.Agent):
    pass


class Registrar(quorate.Agent):
    @quorate.on("quorate", "agents.started", agent="registrar")
    async def started(self, message: quorate.Message[dict[str, object]]):
        payload = {"agent_id": message.value["name"]}
        await self.agents.topic("bus").publish("agent.lifecycle.started", payload)


pytestmark = pytest.mark.quorate(hosts=3, virtual=True, agents=[Worker, Registrar])


async def test_subscribers_receive_published_events(quorate_cluster):
    a, b, c = quorate_cluster.hosts.values()
    subscribers = [host.topic("bus").watch("agent.lifecycle.*") for host in (b, c)]
    await a.topic("bus").publish("agent.load", 0.5)
    await a.topic("bus").publish("agent.lifecycle.started", {"agent_id": "worker-123"})
    for subscriber in subscribers:
        assert (await anext(subscriber)).value == {"agent_id": "worker-123"}


async def test_the_life_of_real_agents_comes_by_itself(quorate_cluster):
    a, b, _ = quorate_cluster.hosts.values()
    subscriber = b.topic("bus").watch("agent.lifecycle.*")
    await a.agents.start(Worker, "worker-123")
    assert (await anext(subscriber)).value == {"agent_id": "worker-123"}
