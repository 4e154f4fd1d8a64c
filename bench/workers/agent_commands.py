"""Benchmark commands shared by all agent systems: loads, watches and lookups.

This module needs only the standard library and the load generator, so it also runs in a peer's
Python and every system is measured by the same code. A subclass implements `call(name, op)`.
"""

from __future__ import annotations

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import Any

from quorate.bench.load.closed_loop import Load, answer_load, call_each, measurement_window
from quorate.bench.load.failover_calls import AgentProber
from quorate.bench.load.histogram import Histogram
from quorate.bench.load.nonyielding_calls import bursts
from quorate.chaos.process.worker import Command

Call = Callable[[int], Awaitable[Any]]
SETTLE_POLL_S = 0.2
TIMED_SHARE = 64
"""Only one in this many lookups is timed, because reading the clock costs more than a lookup."""


class AgentCommands(ABC):
    """The commands that a process of an agent system accepts from the harness."""

    _watch: AgentProber | None = None

    # --- implemented by each system ---------------------------------------------------------------

    @abstractmethod
    def call(self, name: str, op: str) -> Call:
        """Return a function that takes a number and calls the agent `name` once.

        The `op` "ask" echoes the number. "strong", "eventual" and "stored" first write 100 bytes of
        state. "bump" increments a counter at the strongest level available and returns `[host,
        count]`.
        """

    @abstractmethod
    async def make(self, command: Command) -> list[str]:
        """Start `count` agents named `prefix`/n here. Return their names once each has answered."""

    @abstractmethod
    async def start_named(self, name: str) -> object:
        """Start one agent under a name, wherever the system places it."""

    @abstractmethod
    async def active(self) -> int:
        """Return the number of agents in memory on this host."""

    def look_up_once(self, names: list[str]) -> Callable[[str], object] | None:
        """Return a synchronous, in-memory name lookup, or None if the system has none."""
        del names
        return None

    @abstractmethod
    async def find(self, name: str) -> str:
        """Return the agent's host, as far as this process knows."""

    # --- loads ------------------------------------------------------------------------------------

    async def agent_load(self, command: Command) -> dict[str, Any]:
        """Run a closed loop of `op` on `names` with `in_flight` callers."""
        calls = [self.call(name, command["op"]) for name in command["names"]]
        count = len(calls)

        def mixed(n: int) -> Awaitable[Any]:
            return calls[n % count](n)

        return await answer_load(calls[0] if count == 1 else mixed, command)

    async def spawn(self, command: Command) -> dict[str, float]:
        """Start `count` named agents from `first`, `in_flight` at a time.

        With `wakes`, call each agent once instead.
        """

        def spawn(n: int) -> Awaitable[object]:
            name = f"{command['prefix']}/{n:06d}"
            return self.call(name, "ask")(n) if command["wakes"] else self.start_named(name)

        return await call_each(spawn, command)

    async def settle(self, command: Command) -> dict[str, int]:
        """Wait until no agent is in memory on this host, or until `within_s` has passed."""
        until = time.monotonic() + command["within_s"]
        while True:
            left = await self.active()
            if left <= command.get("active_max", 0) or time.monotonic() > until:
                return {"active": left}
            await asyncio.sleep(SETTLE_POLL_S)

    async def look_up(self, command: Command) -> dict[str, Any]:
        """Look up the names repeatedly from one caller."""
        names: list[str] = [f"{command['prefix']}/{n:06d}" for n in range(command["count"])]
        once = self.look_up_once(names)
        window = {"warmup_s": command["warmup_s"], "seconds": command["seconds"]}
        if once is None:
            return (await bursts(self.find, names, **window)).to_json()
        return (await _look_ups(once, names, **window)).to_json()

    # --- watching ---------------------------------------------------------------------------------

    async def watch(self, command: Command) -> None:
        """Call each named agent every `interval_s` until `unwatch`."""
        calls = {name: self.call(name, command["op"]) for name in command["names"]}
        self._watch = AgentProber(calls, command["interval_s"], command["ask_timeout_s"])
        await self._watch.start(command["within_s"])

    def _present_watch(self) -> AgentProber:
        if self._watch is None:
            raise LookupError("nothing is watched")
        return self._watch

    async def hurry(self, command: Command) -> dict[str, Any]:
        """Call all agents continuously until each answers from a host other than `left`.

        Return the time of each such answer, in monotonic nanoseconds.
        """
        return await self._present_watch().elsewhere(command["left"], command["within_s"])

    async def watched(self, command: Command) -> dict[str, Any]:
        """Return the counts of answers, failures and lost updates so far."""
        return self._present_watch().seen()

    async def unwatch(self, command: Command) -> dict[str, Any]:
        """Stop watching and return the same counts as `watched`."""
        watch, self._watch = self._present_watch(), None
        return await watch.stop()


async def _look_ups(
    once: Callable[[str], object], names: list[str], *, warmup_s: float, seconds: float
) -> Load:
    """Run synchronous lookups in batches, and time the first lookup of each batch."""
    clock = time.perf_counter_ns
    begin, end = measurement_window(clock(), warmup_s, seconds)
    slices = [names[n : n + TIMED_SHARE] for n in range(0, len(names), TIMED_SHARE)]
    samples: list[int] = []
    ops = 0
    while True:
        for part in slices:
            started = clock()
            if started >= end:
                return Load(ops, 0, (started - begin) / 1e9, Histogram.of(samples))
            if started < begin:
                ops = 0
                samples.clear()
            once(part[0])
            samples.append(clock() - started)
            for name in part[1:]:
                once(name)
            ops += len(part)
        await asyncio.sleep(0)
