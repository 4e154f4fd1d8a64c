# pyright: basic, reportMissingImports=false
"""A benchmark process that embeds one casty node and generates load on it.

casty runs with its defaults, on uvloop, and with the same load generator as quorate. Its hash ring
places actors, so "on this host" means keys that `ActorSystem.placement` maps to this node.

Run by the harness, in casty's own Python: `casty_worker.py '{"id", "listen", "peers"}'`.
"""

import asyncio
import json
import sys
from datetime import timedelta
from typing import Any

import uvloop
from casty import ActorSystem, Cluster

from quorate.bench.load.failover_calls import Call
from quorate.bench.peers import casty_actors as actors
from quorate.bench.workers.agent_commands import AgentCommands
from quorate.chaos.process.worker import Command, handlers_of, serve

JOIN_POLL_S = 0.05
ASK_TIMEOUT_S = 10.0


class CastyCommands(AgentCommands):
    """The commands that a casty node accepts."""

    def __init__(self, system: Any, settings: dict[str, Any]) -> None:
        self.system = system
        self.host_of = {address: host for host, address in settings["peers"].items()}
        self.hosts = len(settings["peers"])
        self.left = asyncio.Event()

    async def ready(self, command: Command) -> None:
        """Wait until this node sees all members."""
        async with asyncio.timeout(command["within_s"]):
            while self._alive() < self.hosts:  # noqa: ASYNC110 - it has no event for that
                await asyncio.sleep(JOIN_POLL_S)

    def _alive(self) -> int:
        return sum(member.status == "alive" for member in self.system.members)

    async def drain(self, command: Command) -> None:
        """Leave the cluster gracefully, which is casty's equivalent of a drain."""
        await self.system.__aexit__(None, None, None)
        self.left.set()

    def call(self, name: str, op: str) -> Call:
        ask = self.system.ref(actors.counter, name).ask

        async def bump(_: int) -> list[Any]:
            address, count = await ask(actors.Bump())
            return [self.host_of[address], count]

        return bump

    async def make(self, command: Command) -> list[str]:
        names, n = [], 0
        while len(names) < command["count"]:
            name = f"{command['prefix']}/{n}"
            where = await self.system.placement(actors.counter, name)
            if where.owner == self.system.node:
                names.append(name)
            n += 1
        for start in range(0, len(names), 100):
            await asyncio.gather(
                *(self.call(name, "bump")(0) for name in names[start : start + 100])
            )
        return names


async def main(settings: dict[str, Any]) -> None:
    """Run one node until the harness sends `stop` or exits."""
    seeds = tuple(settings["peers"].values())
    cluster = Cluster(bind=settings["listen"], seeds=seeds)
    system = ActorSystem(cluster=cluster, ask_timeout=timedelta(seconds=ASK_TIMEOUT_S))
    await system.__aenter__()
    commands = CastyCommands(system, settings)
    try:
        await serve(handlers_of(commands))
    finally:
        if not commands.left.is_set():
            await system.__aexit__(RuntimeError, RuntimeError("the run is over"), None)


if __name__ == "__main__":
    uvloop.run(main(json.loads(sys.argv[1])))
