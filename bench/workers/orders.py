"""The runs and the counter of the benchmark `realistic`. `peers/dbos_worker` has those of DBOS."""

from typing import Any

import quorate
from quorate.bench.load.orders import Order, pass_on, run_orders
from quorate.bench.workers.agents import AgentHostCommands
from quorate.chaos.process.worker import Command


class Checkout(quorate.Agent):
    @quorate.durable
    async def process(self, order: Order, steps: int) -> Order:
        for number in range(steps):
            order = await quorate.step(f"step/{number}", pass_on, order)
        return order


class OrderCommands(AgentHostCommands):
    async def order_load(self, command: Command) -> dict[str, Any]:
        """Execute runs of `steps` steps on local agents. Without steps, increment one counter."""
        if not (steps := command["steps"]):
            return await run_orders(command, lambda _, __: self.host.kv.increment("orders"))
        host = self.host.id
        agents = [
            await self.agents.start(
                Checkout, f"{host}/{n}", hints={"host": host}, on_conflict="use_existing"
            )
            for n in range(command["callers"])
        ]
        return await run_orders(command, lambda n, order: agents[n].process(order, steps))
