"""Benchmark commands shared by all agent systems: loads and watches.

This module needs only the standard library and the load generator, so it also runs in a peer's
Python and every system is measured by the same code. A subclass implements `call(name, op)`.
"""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import Any

from quorate.bench.load.closed_loop import answer_load
from quorate.bench.load.failover_calls import AgentProber
from quorate.chaos.process.worker import Command

Call = Callable[[int], Awaitable[Any]]


class AgentCommands(ABC):
    """The commands that a process of an agent system accepts from the harness."""

    _watch: AgentProber | None = None

    # --- implemented by each system ---------------------------------------------------------------

    @abstractmethod
    def call(self, name: str, op: str) -> Call:
        """Return a function that takes a number and calls the agent `name` once.

        The `op` "ask" echoes the number, and only quorate has it. "bump" increments a counter at
        the strongest level available and returns `[host, count]`.
        """

    @abstractmethod
    async def make(self, command: Command) -> list[str]:
        """Start `count` agents named `prefix`/n here. Return their names once each has answered."""

    # --- loads ------------------------------------------------------------------------------------

    async def agent_load(self, command: Command) -> dict[str, Any]:
        """Run a closed loop of `op` on `names` with `in_flight` callers."""
        calls = [self.call(name, command["op"]) for name in command["names"]]
        count = len(calls)

        def mixed(n: int) -> Awaitable[Any]:
            return calls[n % count](n)

        return await answer_load(calls[0] if count == 1 else mixed, command)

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
