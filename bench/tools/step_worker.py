"""Measures the processor time of a durable step on one host.

`commits` runs this file against other commits too, so it uses only what the releases have. The
arguments are the data folder, and the source tree that quorate must come from.
"""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path

import quorate
from quorate.chaos.process.worker import Command, serve

STEPS_PER_RUN = 100
GATHERED = 10


async def _echo(number: int) -> int:
    return number


class Stepper(quorate.Agent):
    """Runs steps that do no work."""

    @quorate.durable
    async def sequential(self) -> None:
        """Do the steps one after the other."""
        for number in range(STEPS_PER_RUN):
            await quorate.step(f"step/{number}", _echo, number)

    @quorate.durable
    async def gather(self) -> None:
        """Do the steps in groups of `GATHERED`."""
        for first in range(0, STEPS_PER_RUN, GATHERED):
            numbers = range(first, first + GATHERED)
            await asyncio.gather(*(quorate.step(f"step/{n}", _echo, n) for n in numbers))


async def _serve(folder: str) -> None:
    async with quorate.Host.open(folder) as host:
        stepper = await host.agents.start(Stepper, "stepper")

        async def run(command: Command) -> float:
            """Return the seconds per step, over all threads and with the run's start and end."""
            began_s = time.process_time()
            await (await host.runs.start(getattr(stepper, command["method"])()))
            return (time.process_time() - began_s) / STEPS_PER_RUN

        await serve({"run": run})


if __name__ == "__main__":
    if not Path(quorate.__file__).is_relative_to(sys.argv[2]):
        sys.exit(f"imported {quorate.__file__}, not the package in {sys.argv[2]}")
    asyncio.run(_serve(sys.argv[1]))
