"""Benchmark commands that call `host.agents` with its defaults, on the host's event loop."""

import asyncio
import time
from typing import Any

import quorate
from quorate.bench.load.failover_calls import Call
from quorate.bench.workers import agent_classes as classes
from quorate.bench.workers.agent_commands import AgentCommands
from quorate.bench.workers.kv_commands import HostCommands
from quorate.chaos.process.worker import Command

START_TIMEOUT_S = 30.0
MAKE_AT_ONCE = 64


class AgentHostCommands(AgentCommands, HostCommands):
    """The commands that a host with agents accepts."""

    def __init__(self, host: quorate.Host) -> None:
        super().__init__(host)
        self.agents = host.agents
        for cls in classes.CLASSES:
            self.agents.register(cls)

    async def ready(self, command: Command) -> Any:
        await self.host.ready(command["within_s"])
        await self.agents.ready(command["within_s"])
        return {"at_ns": time.monotonic_ns()}

    def _kind(self, name: str) -> type[quorate.Agent]:
        return classes.BY_PREFIX[name.partition("/")[0].partition("-")[0]]

    # --- the interface of AgentCommands -----------------------------------------------------------

    def call(self, name: str, op: str) -> Call:
        proxy = self.agents.get(name)
        if op == "bump":
            bump = proxy.bump
            return lambda _: bump()
        return proxy.ask_number

    async def make(self, command: Command) -> list[str]:
        names = [f"{command['prefix']}/{self.host.id}/{n}" for n in range(command["count"])]
        hints, limit = {"host": self.host.id}, asyncio.Semaphore(MAKE_AT_ONCE)

        async def one(name: str) -> None:
            async with limit:
                kind = self._kind(name)
                await self.agents.start(kind, name=name, hints=hints, timeout=START_TIMEOUT_S)
                proxy: Any = self.agents.get(name).options(timeout=START_TIMEOUT_S)
                await (proxy.bump() if kind is classes.Counter else proxy.ask_number(0))

        await asyncio.gather(*map(one, names))
        return names

    # --- commands that only quorate supports ------------------------------------------------------

    async def drain(self, command: Command) -> dict[str, Any]:
        """Move everything off this host."""
        return {"moved": await self.agents.drain(timeout=command["within_s"])}

    async def undrain(self, command: Command) -> None:
        await self.agents.undrain()

    async def stop_agents(self, command: Command) -> int:
        return await self.agents.stop_matching(command["text"], timeout=command["within_s"])
