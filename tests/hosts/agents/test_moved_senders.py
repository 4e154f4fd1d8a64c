"""An ask that is on its way while its sender moves is answered."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.messaging.inbox import Inbox

ASKS = []


class Party(quorate.Agent):
    async def take(self):
        return "taken"

    async def send(self):
        ASKS.append(self.agents.get("receiver").ask.take().future)


@pytest.fixture(autouse=True)
def slow_asks(monkeypatch):
    take = Inbox._take

    def take_later(self, origin, envelope, hops):
        if envelope.method == "take":
            asyncio.get_running_loop().call_later(1, take, self, origin, envelope, hops)
        else:
            take(self, origin, envelope, hops)

    monkeypatch.setattr(Inbox, "_take", take_later)


async def test_the_ask_of_a_sender_that_moves_is_answered():
    async with VirtualCluster.local(3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Party)
            await host.agents.ready()
        agents = cluster.hosts["a"].agents
        await agents.start(Party, "receiver", hints={"host": "c"})
        await (await agents.start(Party, "sender", hints={"host": "b"})).send()
        await agents.move("sender", "a")
        assert await ASKS.pop() == "taken"
