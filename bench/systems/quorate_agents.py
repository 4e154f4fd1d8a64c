"""quorate agents on three host processes, with default settings and an embedded load."""

from typing import Any, ClassVar

from quorate.bench.systems.agent_system import AgentSystem
from quorate.bench.systems.quorate_kv import START_TIMEOUT_S, QuorateGroup


class AgentGroup(QuorateGroup, AgentSystem):
    """Three hosts that run agents."""

    command_set: ClassVar[str] = "agents:AgentHostCommands"
    ops = ("ask", "orders")
    drains = True

    @classmethod
    def agent_configuration(cls) -> dict[str, Any]:
        return {
            "agents": "in the host processes, as the callers; host.agents with its defaults",
            "agents, strong state": "put in a turn: replicated by Raft and synced by a majority",
            "runs": "each step replicated by Raft and synced by a majority",
        }

    async def renew_host(self, host: str) -> None:
        if host in self.children:
            await self.call(host, "undrain")
            return
        child = await self.start_host(host)
        await child.call("ready", timeout_s=START_TIMEOUT_S + 5, within_s=START_TIMEOUT_S)
        await self.wait_caught_up(host, START_TIMEOUT_S)

    async def forget(self, host: str, prefix: str) -> None:
        await self.call(host, "stop_agents", text=f"{prefix}*", within_s=60.0, timeout_s=70.0)

    async def victim(self, number: int) -> str:
        """Alternate between a follower and the leader."""
        leader = await self.leader()
        return leader if number % 2 else next(host for host in self.hosts[::-1] if host != leader)
