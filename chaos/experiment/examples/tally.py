"""The agent of the experiment `agent-failover.toml`."""

from quorate import Agent


class Tally(Agent):
    """Keeps a total that survives the loss of its host."""

    async def add(self, amount: int) -> int:
        """Add to the total, and return it."""
        total: int = await self.state.get("total", default=0) + amount
        await self.state.put("total", total)
        return total
