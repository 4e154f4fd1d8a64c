# pyright: basic, reportMissingImports=false
"""A benchmark process that embeds one casty node and generates load on it.

casty runs with its defaults, on uvloop, and with the same load generator as quorate. Its hash ring
places actors, so "on this host" means keys that `ActorSystem.placement` maps to this node.

Run by the harness, in casty's own Python: `casty_worker.py '{"id", "listen", "peers", "store"}'`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
from datetime import timedelta
from typing import Any

import uvloop
from casty import ActorSystem, Cluster
from casty.stores import SQL

from quorate.bench.peers import casty_actors as actors
from quorate.bench.workers.agent_commands import AgentCommands, Call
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

    def _kind(self, name: str) -> Any:
        return getattr(actors, name.partition("/")[0].partition("-")[0])

    def call(self, name: str, op: str) -> Call:
        ask = self.system.ref(self._kind(name), name).ask
        if op == "ask":
            return lambda n: ask(actors.Ask(n))
        if op == "bump":

            async def bump(_: int) -> list[Any]:
                address, count = await ask(actors.Bump())
                return [self.host_of[address], count]

            return bump
        value = os.urandom(actors.VALUE_BYTES)
        return lambda n: ask(actors.Put(n, value))

    async def make(self, command: Command) -> list[str]:
        kind, names, n = self._kind(command["prefix"]), [], 0
        while len(names) < command["count"]:
            name = f"{command['prefix']}/{n}"
            where = await self.system.placement(kind, name)
            if where.owner == self.system.node:
                names.append(name)
            n += 1
        op = "bump" if kind is actors.counter else "ask"
        for start in range(0, len(names), 100):
            await asyncio.gather(*(self.call(name, op)(0) for name in names[start : start + 100]))
        return names

    async def start_named(self, name: str) -> object:
        return await self.system.ref(actors.sleeper, name).ask(actors.Ask(0))

    async def active(self) -> int:
        return sum(row.active for row in self.system.stats().actors.values())

    async def find(self, name: str) -> str:
        where = await self.system.placement(self._kind(name), name)
        return "" if where.owner is None else self.host_of.get(where.owner.address, "")


async def main(settings: dict[str, Any]) -> None:
    """Run one node until the harness sends `stop` or exits."""
    seeds = tuple(settings["peers"].values())
    async with contextlib.AsyncExitStack() as stack:
        more: dict[str, Any] = {}
        if settings["store"]:
            more["store"] = await stack.enter_async_context(SQL(settings["store"]))
        cluster = Cluster(bind=settings["listen"], seeds=seeds)
        timeout = timedelta(seconds=ASK_TIMEOUT_S)
        system = ActorSystem(cluster=cluster, ask_timeout=timeout, **more)
        await system.__aenter__()
        commands = CastyCommands(system, settings)
        try:
            await serve(handlers_of(commands))
        finally:
            if not commands.left.is_set():
                await system.__aexit__(RuntimeError, RuntimeError("the run is over"), None)


if __name__ == "__main__":
    uvloop.run(main(json.loads(sys.argv[1])))
