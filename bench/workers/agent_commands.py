"""Benchmark commands shared by all agent systems: loads and watches.

This module needs only the standard library and the load generator, so it also runs in a peer's
Python and every system is measured by the same code. A subclass implements `call(name, op)`.
"""

from abc import abstractmethod
from collections.abc import Awaitable
from typing import Any

from quorate.bench.load.closed_loop import answer_load
from quorate.bench.load.failover_calls import WatchCommands
from quorate.chaos.process.worker import Command


class AgentCommands(WatchCommands):
    """The commands that a process of an agent system accepts from the harness."""

    # --- implemented by each system ---------------------------------------------------------------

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
