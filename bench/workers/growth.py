"""Benchmark commands that fill a host with many items and then access them.

The commands use the public API with its defaults. The exception is
`flush`, which forces a flush that would otherwise follow within seconds. Accesses stride
through all items (see `item`), so the size of the data affects the result. A missing item is an
error, not a fast answer.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from quorate.bench.load.closed_loop import call_each, closed_loop
from quorate.bench.load.nonyielding_calls import bursts
from quorate.bench.workers import agent_classes as classes
from quorate.bench.workers.agents import AgentHostCommands
from quorate.bench.workers.kv_commands import until_accepted
from quorate.bench.workers.stores import StoreCommands, key_of
from quorate.chaos.process.worker import Command

CALL_TIMEOUT_S = 20.0
FILL_TIMEOUT_S = 60.0
STORE = "growth"
JUMP = 7919
"""A prime stride, which visits every item once if the count is a power of ten."""
ASKED = 200
"""The number of agents that are called and stay in memory. The others are passivated."""
BURST_ITEMS = 4096
CHECKED = 8

Call = Callable[[int], Awaitable[object]]


def item(number: int, count: int) -> int:
    """Return the item that call `number` accesses."""
    return number * JUMP % count


class GrowthCommands(StoreCommands, AgentHostCommands):
    """The commands of the growth benchmark."""

    async def prepare(self, command: Command) -> None:
        """Define the store and start the agents that will be called."""
        self.grown = self.host.store(STORE, consistency="eventual")
        await self.grown.put("first", 0)
        if command["agents"]:
            names = await self.make({"prefix": "echo", "count": ASKED})
            self.asked = [self.call(name, "ask") for name in names]

    async def add_learner(self, command: Command) -> None:
        """Add a waiting host as a learner, and return once it is a member."""
        await self.host.members.add(
            command["learner"], command["address"], role="learner", timeout=FILL_TIMEOUT_S
        )

    # --- filling ----------------------------------------------------------------------------------

    async def put_in(self, command: Command) -> dict[str, float]:
        """Create `count` items of `thing`, starting at `first`. Return the elapsed seconds."""
        make = self._making(command["thing"], os.urandom(command["value_bytes"]))
        return await call_each(partial(until_accepted, make), command)

    def _making(self, thing: str, value: bytes) -> Call:
        kv, store, registry, agents = self.host.kv, self.grown, self.host.registry, self.agents
        within = FILL_TIMEOUT_S
        calls: dict[str, Call] = {
            "keys": lambda n: kv.put(key_of(n), value, timeout=within),
            "store": lambda n: store.put(key_of(n), value),
            "names": lambda n: registry.register(
                key_of(n), value, lease=0, on_conflict="use_existing", timeout=within
            ),
            "agents": lambda n: agents.start(classes.Sleeper, name=sleeper(n), timeout=within),
        }
        return calls[thing]

    # --- use --------------------------------------------------------------------------------------

    async def use(self, command: Command) -> dict[str, Any]:
        """Run `op` over `count` items in a closed loop, or in bursts if `in_flight` is 0."""
        count: int = command["count"]
        window = {"warmup_s": command["warmup_s"], "seconds": command["seconds"]}
        call = self._using(command["op"], count, os.urandom(command["value_bytes"]))
        if command["in_flight"] == 0:
            numbers = range(BURST_ITEMS)
            for number in numbers[:CHECKED]:
                if await call(number) is None:
                    raise LookupError(f"{command['op']}: item {item(number, count)} is not there")
            return (await bursts(call, numbers, **window)).to_json()
        return (await closed_loop(call, in_flight=command["in_flight"], **window)).to_json()

    def _using(self, op: str, count: int, value: bytes) -> Call:
        kv, store, registry, agents = self.host.kv, self.grown, self.host.registry, self.agents
        within = CALL_TIMEOUT_S

        async def linearizable(n: int) -> object:
            found = await kv.get(key_of(item(n, count)), timeout=within)
            if found is None:
                raise LookupError("no such key")
            return found

        async def look_up(n: int) -> object:
            return agents.look(sleeper(item(n, count)))

        calls: dict[str, Call] = {
            "strong write": lambda n: kv.put(key_of(item(n, count)), value, timeout=within),
            "linearizable read": linearizable,
            "eventual write": lambda n: store.put(key_of(item(n, count)), value),
            "local read": lambda n: store.get(key_of(item(n, count))),
            "registration": lambda n: registry.register(
                key_of(item(n, count)), value, lease=0, on_conflict="replace", timeout=within
            ),
            "look-up of a name": lambda n: registry.whereis(key_of(item(n, count))),
            "look-up of an agent": look_up,
            "ask": lambda n: self.asked[n % ASKED](n),
        }
        return calls[op]


def sleeper(number: int) -> str:
    return f"sleeper/{number:07d}"
