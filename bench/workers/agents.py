"""Benchmark commands that call `host.agents` with its defaults, on the host's event loop."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Any

import quorate
from quorate.bench.load.durable_runs import STEPS, whole_runs
from quorate.bench.load.failover_calls import FAILURES_SHOWN_MAX
from quorate.bench.workers import agent_classes as classes
from quorate.bench.workers.agent_commands import AgentCommands, Call
from quorate.bench.workers.kv_commands import HostCommands
from quorate.chaos.process.worker import Command

START_TIMEOUT_S = 30.0
MAKE_AT_ONCE = 64
DELIVERY_TIMEOUT_S = 10.0
"""A message that has not arrived after this time counts as lost."""
METHODS = {"ask": "ask_number", "once": "ask_number"}
"""Method names for the operations whose own name is different."""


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
        if op == "once":
            proxy = proxy.options(delivery="exactly_once")
        if op.startswith("tell_"):
            return self._tell(proxy, name, op.removeprefix("tell_"))
        return getattr(proxy, METHODS.get(op, op))

    def _tell(self, proxy: Any, name: str, delivery: str) -> Call:
        """Return a call that makes the agent message its neighbour, and waits for delivery."""
        start, _, number = name.rpartition("/")
        neighbour = f"{start}/{int(number) ^ 1}"

        async def tell(n: int) -> None:
            if await self.find(neighbour) != self.host.id:
                raise LookupError(f"{neighbour} has moved, so its messages cannot be observed here")
            delivered = classes.heard[neighbour, n] = asyncio.get_running_loop().create_future()
            await proxy.tell_other(neighbour, n, delivery)
            await asyncio.wait_for(delivered, DELIVERY_TIMEOUT_S)

        return tell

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

    async def start_named(self, name: str) -> object:
        return await self.agents.start(classes.Sleeper, name=name, timeout=START_TIMEOUT_S)

    async def active(self) -> int:
        return int(self.agents.statistics()["residents"]["in_memory"])

    def look_up_once(self, names: list[str]) -> Callable[[str], object] | None:
        return self.agents.look

    async def find(self, name: str) -> str:
        found = self.agents.look(name)
        return "" if found is None else found.host

    async def step_load(self, command: Command) -> dict[str, Any]:
        """Execute runs of `op`, or the same number of plain writes. Each caller has its own
        agent.
        """
        op = command["op"]

        async def run(caller: int) -> None:
            name = f"stepper/{self.host.id}/{caller}"
            agent: Any = self.agents.get(name)
            if op == "put":
                for _ in range(STEPS):
                    await self.host.kv.put(name, classes.VALUE)
            elif op == "strong":
                for _ in range(STEPS):
                    await agent.strong(caller)
            else:
                await getattr(agent, op)(caller)

        return (await whole_runs(run, command["callers"], command["seconds"])).to_json()

    # --- commands that only quorate supports ------------------------------------------------------

    async def drain(self, command: Command) -> dict[str, Any]:
        """Move everything off this host."""
        return {"moved": await self.agents.drain(timeout=command["within_s"])}

    async def undrain(self, command: Command) -> None:
        await self.agents.undrain()

    async def stop_agents(self, command: Command) -> int:
        return await self.agents.stop_matching(command["text"], timeout=command["within_s"])

    async def fill_state(self, command: Command) -> int:
        """Give the agent `size_bytes` of state. `where` is "store" or "memory"."""
        proxy = self.agents.get(command["name"])
        fill, left = getattr(proxy, f"fill_{command['where']}"), command["size_bytes"]
        at_once = classes.TURN_BYTES if command["where"] == "store" else left
        while left > 0:
            await fill(min(at_once, left))
            left -= at_once
        return int(await proxy.held_bytes())

    async def moves(self, command: Command) -> dict[str, Any]:
        """Move an agent through the hosts in `to` while one caller calls it continuously.

        The pause of a move is the latency of the slowest overlapping call, in nanoseconds. Calls
        count from the start of the move until a call that began after the move has been answered.
        """
        ask = self.agents.get(command["name"]).ask_number
        asks: list[tuple[int, int]] = []
        answered = asyncio.Event()
        failures: list[str] = []
        over = asyncio.Event()

        async def caller() -> None:
            number = 0
            while not over.is_set():
                began = time.monotonic_ns()
                try:
                    await ask(number := number + 1)
                except quorate.QuorateError as error:
                    failures.append(f"{type(error).__name__}: {error}")
                    await asyncio.sleep(0.001)
                    continue
                asks.append((began, time.monotonic_ns()))
                answered.set()

        task = asyncio.create_task(caller())
        pauses: list[int] = []
        calls: list[int] = []
        try:
            for to in command["to"]:
                await asyncio.sleep(command["rest_s"])
                asks.clear()
                began = time.monotonic_ns()
                await self.agents.move(command["name"], to, timeout=command["within_s"])
                moved = time.monotonic_ns()
                calls.append(moved - began)
                await asyncio.sleep(command["rest_s"])
                while not asks or asks[-1][0] < moved:
                    answered.clear()
                    await answered.wait()
                pauses.append(max(end - start for start, end in asks))
        finally:
            over.set()
            await task
        return {
            "pause_ns": pauses,
            "call_ns": calls,
            "failures": len(failures),
            "errors": sorted(set(failures))[:FAILURES_SHOWN_MAX],
        }
