"""Measures the processor time of durable steps, of turns, and of a client's start.

`commits` runs this file against other commits too, so it uses only what the releases have. The
arguments are the data folder, the source tree that quorate must come from, and the command.
"""

import asyncio
import subprocess
import sys
import time
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import quorate
from quorate.bench.load.orders import run_orders
from quorate.bench.workers.orders import Checkout
from quorate.chaos.process.worker import Command, serve

STEPS_PER_RUN = 100
GATHERED = 10
TURNS_S = 0.5
CLIENT = """
import asyncio, sys, time, quorate
async def main():
    async with quorate.connect(sys.argv[1]) as cluster:
        await cluster.kv.put("colour", "green")
        print(time.process_time())
if sys.argv[2] == "async":
    sys.exit(asyncio.run(main()))
quorate.sync.connect(sys.argv[1]).kv.put("colour", "green")
print(time.process_time())
"""
_undelivered: list[None] = []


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


class Sender(quorate.Agent):
    """Has turns that do nothing, write, or write and tell, all with the release's defaults."""

    delivery: ClassVar[dict[str, Any]] = {}

    async def read(self) -> None:
        """Neither write nor send."""

    async def write(self) -> None:
        """Write one value."""
        await self.state.put("time", time.time())

    async def count(self) -> None:
        """Update one CRDT."""
        await self.state.pn_counter("turns").increment()

    async def send(self) -> None:
        """Write one value, and tell another agent."""
        await self.write()
        receiver = self.agents.get(type(self), f"{self.name}/receiver")
        receiver.options(**self.delivery).tell.receive()
        _undelivered.append(None)

    async def receive(self) -> None:
        """Count a tell."""
        _undelivered.pop()


class EventualSender(Sender):
    """Chooses speed over the safe defaults."""

    consistency = "eventual"
    delivery: ClassVar[dict[str, Any]] = {"delivery": "at_most_once"}


async def _turns(cluster: quorate.Cluster, command: Command) -> dict[str, float]:
    """Return the seconds per turn on three hosts, until its tell is handled."""
    cls, leader = globals()[command["cls"]], await cluster.leader()
    agents, follower = leader.agents, min(set(cluster.hosts) - {leader.id})
    # A remote call costs twice as much as a local one, so both versions need the same places.
    for name, host in (("0", leader.id), ("0/receiver", follower)):
        await agents.start(cls, name, hints={"host": host}, on_conflict="use_existing")
    proxies = [agents.get(cls, f"{number}") for number in range(command["agents"])]
    methods, calls = [getattr(proxy, command["method"]) for proxy in proxies], 0

    async def call() -> None:
        nonlocal calls
        while calls < len(methods) or time.perf_counter() < began_s + TURNS_S:
            calls += 1
            await methods[calls % len(methods)]()

    began_s, began_cpu_s = time.perf_counter(), time.process_time()
    await asyncio.gather(*(call() for _ in range(command["callers"])))
    while _undelivered:  # noqa: ASYNC110
        await asyncio.sleep(0.001)
    cpu_s, elapsed_s = time.process_time() - began_cpu_s, time.perf_counter() - began_s
    return {"CPU time": cpu_s / calls, "elapsed time": elapsed_s / calls}


async def _serve_turns(folder: str) -> None:
    async with quorate.Cluster.local(3, folder=folder, timeout_s=60) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Sender)
            host.agents.register(EventualSender)
            await host.agents.ready(60)
        await serve({"turns": partial(_turns, cluster)})


async def _serve(folder: str) -> None:
    async with quorate.Host.open(folder, admin="127.0.0.1:0") as host:
        stepper = await host.agents.start(Stepper, "stepper")
        checkout = await host.agents.start(Checkout, "checkout")

        async def run(command: Command) -> float:
            """Return the seconds per step, over all threads and with the run's start and end."""
            began_s = time.process_time()
            await (await host.runs.start(getattr(stepper, command["method"])()))
            return (time.process_time() - began_s) / STEPS_PER_RUN

        async def model(command: Command) -> float:
            """Return the seconds per run of three steps that pass on an order."""
            began_s = time.process_time()
            load = await run_orders(command, lambda _, order: checkout.process(order, 3))
            return (time.process_time() - began_s) / load["calls"]

        async def first_put(command: Command) -> float:
            """Return the seconds that a new process takes until its first put has returned."""
            client = [sys.executable, "-Pc", CLIENT, str(host.admin_address), command["api"]]
            return float(await asyncio.to_thread(subprocess.check_output, client))

        await serve({"run": run, "model": model, "first_put": first_put})


if __name__ == "__main__":
    if not Path(quorate.__file__).is_relative_to(sys.argv[2]):
        sys.exit(f"imported {quorate.__file__}, not the package in {sys.argv[2]}")
    asyncio.run((_serve_turns if sys.argv[3] == "turns" else _serve)(sys.argv[1]))
