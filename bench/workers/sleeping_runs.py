"""The benchmark command that starts runs which sleep for a day."""

from __future__ import annotations

import asyncio
from typing import Any

import quorate
from quorate.bench.workers.kv_commands import HostCommands
from quorate.chaos.process.worker import Command

AGENTS = 50
STARTS_IN_FLIGHT = 500
DAY_S = 86_400
CALL_TIMEOUT_S = 60.0

_asleep = asyncio.Semaphore(0)
"""Released by each run that reaches its sleep."""


class Napper(quorate.Agent):
    """Executes runs that only sleep."""

    kind = "bench.Napper"

    @quorate.durable
    async def nap(self) -> None:
        _asleep.release()
        await quorate.sleep(DAY_S)


class WaitingCommands(HostCommands):
    """The commands of the `waiting` benchmark."""

    async def start_naps(self, command: Command) -> None:
        """Start `count` runs on this host, and return when all have reached their sleep."""
        host, numbers = self.host, iter(range(command["count"]))
        agents: list[Any] = [
            await host.agents.start(Napper, name=f"napper/{n}", timeout=CALL_TIMEOUT_S)
            for n in range(AGENTS)
        ]

        async def start() -> None:
            for n in numbers:
                await host.runs.start(agents[n % AGENTS].nap(), timeout=CALL_TIMEOUT_S)
                await _asleep.acquire()

        await asyncio.gather(*(start() for _ in range(STARTS_IN_FLIGHT)))
