"""quorate hosts for the growth benchmarks, with any number of voters and learners.

The hosts use their defaults. A learner starts empty and joins the running group, as in production.
"""

from __future__ import annotations

from typing import Any, ClassVar

from quorate.bench.load.closed_loop import Load
from quorate.bench.systems.processes import HOSTS, run_load
from quorate.bench.systems.quorate_kv import START_TIMEOUT_S
from quorate.bench.systems.quorate_stores import StoreGroup
from quorate.bench.workers.usage import memory_mb
from quorate.core.wire.port_allocator import free_addresses


class GrowthGroup(StoreGroup):
    """A group in which `hosts` are the voters."""

    command_set: ClassVar[str] = "growth:GrowthCommands"
    command_timeout_s = 900.0

    def __init__(self, hosts: tuple[str, ...] = HOSTS) -> None:
        super().__init__(hosts)
        self.learners: list[str] = []

    def more_settings(self, host: str) -> dict[str, Any]:
        if host not in self.learners:
            return {}
        return {"join": True, "peers": {each: self.peers[each] for each in self.hosts}}

    async def add_learner(self) -> str:
        """Add a learner, wait until it has caught up, and return its ID."""
        host = f"l{len(self.learners) + 1}"
        self.learners.append(host)
        self.peers = {**self.peers, host: free_addresses(1)[0]}
        await self.start_host(host)
        leader = await self.leader()
        address = self.peers[host]
        await self.call(leader, "add_learner", learner=host, address=address)
        await self.wait_caught_up(host, START_TIMEOUT_S)
        return host

    async def prepare(self, *, agents: bool) -> None:
        """Define the store on all voters. With `agents`, also start the agents that will be
        called.
        """
        for host in self.hosts:
            await self.call(host, "prepare", agents=agents)

    async def fill(self, thing: str, first: int, count: int, **fields: Any) -> float:
        """Create `count` items, shared among the voters. Return the elapsed seconds."""
        return await self.create_items("put_in", first, count, thing=thing, **fields)

    async def use(self, host: str, **work: Any) -> tuple[Load, float]:
        """Run a load on one host. Return its result and the CPU seconds used by all hosts."""
        before = self.cpu()
        load = await run_load(self.children[host], "use", **work)
        return load, self.cpu() - before

    def memory_mb(self) -> dict[str, dict[str, float]]:
        """Return the memory of each host."""
        return {host: memory_mb(child.pid) for host, child in self.children.items()}
