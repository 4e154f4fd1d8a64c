"""The command of the `overload` benchmark. All calls have the default deadline."""

import os
from typing import Any

from quorate.bench.load.closed_loop import closed_loop
from quorate.bench.load.overload import offer
from quorate.bench.workers.agent_classes import Echo
from quorate.bench.workers.agents import AgentHostCommands
from quorate.chaos.process.worker import Command

VALUE = os.urandom(5_000)
KEYS = 100


class OverloadCommands(AgentHostCommands):
    """Accepts a closed or an open loop of `kv.put` or of calls to a slow agent."""

    async def overload(self, command: Command) -> dict[str, Any]:
        """Run one load.

        Args:
            command: `operation`, `agent_host` and `window`, and either `in_flight` for a closed
                loop or `per_s` for an open loop.

        Returns:
            The result of the load generator.
        """
        agent = await self.agents.start(Echo, name="echo", hints={"host": command["agent_host"]})
        call = self._put if command["operation"] == "kv.put" else agent.ask_slowly
        window = command["window"]
        if "per_s" in command:
            return await offer(call, per_s=command["per_s"], **window)
        return (await closed_loop(call, in_flight=command["in_flight"], **window)).to_json()

    async def _put(self, n: int) -> None:
        await self.host.kv.put(f"bench/{n % KEYS}", VALUE)
