"""A small shop on three real hosts, whose links can be cut and whose disks can fill."""

import asyncio
from collections import defaultdict
from contextlib import asynccontextmanager
from dataclasses import replace

import quorate
from quorate.chaos.live.cluster.relay import RelayLinks
from quorate.core.storage.faults import SwitchedFaults

TOKENS = {"operate": "the-token-of-the-night", "read": "the-token-that-only-reads"}
ODD = "<img src=x>/50% #1?"
AGAIN = quorate.Retry(1000, delay=0.05, delay_max=0.5)


class Cart(quorate.Agent):
    turn_timeout_s = 3600

    async def add(self, item):
        await self.state.put(item, 2**60 + 1)


class Till(quorate.Agent):
    turn_timeout_s = 3600

    async def pay(self):
        await asyncio.Event().wait()


class Shop(quorate.Cluster):
    def __init__(self, folder):
        settings = {"admin": "127.0.0.1:0", "admin_tokens": TOKENS, "cluster": "shop"}
        patient = {"timeout_s": 120, "agent_lease_s": 600, "session_lease_s": 600}
        calm = {"heartbeat_s": 0.3, "election_min_s": 2, "election_max_s": 3}
        super().__init__(3, folder, settings | patient | calm)
        self.links = RelayLinks(self.peers)
        self.disks = defaultdict(SwitchedFaults)

    def make(self, host_id, **more):
        host = super().make(host_id, dial=self.links.dial(host_id), **more)
        host.dependencies = replace(host.dependencies, faults=self.disks[host_id])
        return host

    async def ready(self, timeout=120):
        await super().ready(timeout)

    async def stock(self):
        for host in self.hosts.values():
            host.agents.register(Cart)
            host.agents.register(Till)
            await host.agents.ready(120)
        a = self.hosts["a"]
        for name, host in ((ODD, "b"), ("cart:ann", "a"), ("cart:bob", "b"), ("cart:eve", "c")):
            cart = await a.agents.start(Cart, name, hints={"host": host}, retry=AGAIN)
            await cart.options(retry=AGAIN).add("<b>tea</b>")
        till = await a.agents.start(Till, "till:1", hints={"host": "a"}, retry=AGAIN)
        for _ in range(4):
            till.tell.pay()
        await a.store("prices", consistency="eventual").put("tea", 3, wait_for=3, retry=AGAIN)
        await a.topic("orders").publish("new", 1, consistency="strong", retry=AGAIN)
        labels = a.queue("labels", retry=1)
        await labels.put({"to": "Ann"}, retry=AGAIN)
        await (await anext(labels.take())).fail("out of paper", retry=AGAIN)


@asynccontextmanager
async def shop(folder):
    cluster = Shop(folder)
    await cluster.links.open()
    try:
        async with asyncio.timeout(1500), cluster:
            await cluster.stock()
            yield cluster
    finally:
        await cluster.links.close()
