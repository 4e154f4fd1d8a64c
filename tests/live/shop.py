"""`quorate host` for a test program that has a store and agents: `python -m tests.live.shop host
...`.
"""

import sys

from quorate import Agent
from quorate.hosts.cli import host as command
from quorate.hosts.cli.main import main
from quorate.hosts.node.host import Host


class Counter(Agent):
    """Counts in both planes, in one turn."""

    async def add(self, number: int) -> int:
        strong = await self.state.get("strong", level="linearizable") or 0
        local = await self.state.get("local") or 0
        if strong != local:
            raise ValueError(f"a turn was kept in part: {strong} strongly, {local} locally")
        await self.state.put("strong", strong + number, consistency="strong")
        await self.state.put("local", local + number)
        return strong + number


class ShopHost(Host):
    async def start(self) -> None:
        await super().start()
        self.store("carts", consistency="eventual")
        self.agents.register("tests.live.shop:Counter")


if __name__ == "__main__":
    command.Host = ShopHost
    sys.exit(main())
