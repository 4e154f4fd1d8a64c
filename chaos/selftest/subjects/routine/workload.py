"""The application of a routine seed, and the ledger that checks each piece of its work."""

import asyncio
import random
from collections import Counter
from contextlib import suppress
from typing import Any

import quorate
from quorate.chaos.selftest.subjects.dormant_agents import Cart
from quorate.chaos.selftest.subjects.routine.bursts import BURSTS, SERVICES_S, send_burst
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World

SHOP = "routine.Shop"
AGENTS = 12
WORK_MAX_S = 10.0
TURN_MAX_S = 0.2
HANDLERS_PER_HOST = 3
KINDS = ("ask", "tell", "reminder", "run", "failing run", "parent", "job", "message", "key")
RUN_PARTS = {
    "run": ("first", "turn", "left", "right", "last"),
    "failing run": ("first", "undo"),
    "parent": ("child", "waiter", "awaited child", "last"),
}


class Ledger:
    """Reports work that starts twice or is cancelled, and knows what has not finished."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"routine work {world.seed}")
        self.unfinished: dict[str, None] = {}
        self.started: set[str] = set()
        self.turns: Counter[str] = Counter()
        """The number of counted turns of each agent, which its state must match."""

    def begin(self, name: str) -> None:
        """Record that work starts, which it must not have done before."""
        if name in self.started:
            self._world.find(f"{name} started twice")
        self.started.add(name)

    async def work(self, name: str, longest_s: float = WORK_MAX_S) -> str:
        """Take up to `longest_s`, and return `name`."""
        self.begin(name)
        self._world.transcript.trace("starts", name)
        try:
            await asyncio.sleep(longest_s * self._rng.random() ** 2)
        except asyncio.CancelledError:
            self._world.find(f"{name} was cancelled")
            raise
        self.unfinished.pop(name, None)
        return name

    def check_count(self, agent: str, stored: int) -> None:
        """Count a turn that has read `stored` as the number of the agent's earlier turns."""
        if stored != self.turns[agent]:
            self._world.find(f"agent {agent} has stored {stored} of {self.turns[agent]} turns")
        self.turns[agent] += 1


def agent_class(ledger: Ledger) -> Any:
    """Return the class of the agents, whose work is recorded in `ledger`."""

    class Shop(quorate.Agent):
        kind = SHOP

        async def count(self, name: str) -> None:
            await ledger.work(name, TURN_MAX_S)
            stored = await self.state.get("turns", default=0)
            ledger.check_count(self.name, stored)
            await self.state.put("turns", stored + 1)

        async def serve(self, name: str, seconds: float) -> None:
            if seconds:
                await asyncio.sleep(seconds)
            await ledger.work(name, 0.0)

        async def count_later(self, name: str) -> None:
            await self.remind(name, after=1.0)

        async def on_reminder(self, id: str, data: object) -> None:
            await self.count(id)

        @quorate.on("events", "*", agent="shop-{key}")
        async def on_event(self, message: quorate.Message[str]) -> None:
            await self.count(f"{message.value}/agent")

        @quorate.durable
        async def order(self, name: str) -> None:
            await quorate.step("first", ledger.work, f"{name}/first")
            await quorate.step("turn", self.count, f"{name}/turn")
            sides = ("left", "right")
            await asyncio.gather(*(quorate.step(s, ledger.work, f"{name}/{s}") for s in sides))
            await asyncio.wait_for(self._last(name), 2 * TURN_MAX_S)

        async def _last(self, name: str) -> None:
            await quorate.step("last", ledger.work, f"{name}/last", 0.0)

        @quorate.durable
        async def failing(self, name: str) -> None:
            await quorate.step(
                "first", ledger.work, f"{name}/first", undo=lambda _: ledger.work(f"{name}/undo")
            )
            raise ValueError(name)

        @quorate.durable
        async def child(self, name: str) -> None:
            await quorate.step("work", ledger.work, name)

        @quorate.durable
        async def parent(self, name: str, other: str) -> None:
            shop = self.agents.get(Shop, other)

            async def wait_for_child() -> None:
                await ledger.work(f"{name}/waiter", TURN_MAX_S)
                await self.me.child(f"{name}/awaited child")

            await shop.child(f"{name}/child")
            await quorate.step("waiter", wait_for_child)
            await self._last(name)

    return Shop


class Application:
    """The workers and the callers of one host."""

    def __init__(
        self, machine: Machine, ledger: Ledger, rng: random.Random, idle_after_s: float | None
    ) -> None:
        self._machine = machine
        self._host, self._ledger, self._rng = machine.live_host, ledger, rng
        self._shop = agent_class(ledger)
        self._shop.idle_after_s = idle_after_s
        machine.takes_calls = False

    async def work(self) -> None:
        """Handle jobs and the messages of a consumer group until the host stops."""
        host, work = self._host, self._ledger.work
        host.agents.register(self._shop)
        host.agents.register(Cart)
        await host.agents.ready(30)
        self._machine.takes_calls = True
        watches = [
            host.topic("events").watch("*", group="workers", after=0)
            for _ in range(HANDLERS_PER_HOST)
        ]
        workers = [
            host.queue("jobs").work(work, concurrency=HANDLERS_PER_HOST),
            *(watch.work(lambda message: work(f"{message.value}/group")) for watch in watches),
        ]
        with suppress(quorate.Stopped):
            await asyncio.gather(*workers)

    async def call(self, name: str, kind: str) -> None:
        """Make one call with its default timeout. Raises `QuorateError`."""
        host, number = self._host, self._rng.randrange(AGENTS)
        shop = host.agents.get(self._shop, f"shop-{number}")
        if kind in BURSTS:
            names = [f"{name}/{position}" for position in range(len(SERVICES_S))]
            self._ledger.unfinished |= dict.fromkeys([] if kind == "writes" else names)
            await send_burst(host, f"shop-{number}", kind, names)
            return
        parts = ("agent", "group") if kind == "message" else RUN_PARTS.get(kind, ())
        self._ledger.unfinished |= dict.fromkeys([f"{name}/{part}" for part in parts] or [name])
        match kind:
            case "ask":
                await shop.count(name)
            case "tell":
                shop.options(delivery="exactly_once").tell.count(name)
            case "reminder":
                await shop.count_later(name)
            case "run":
                await host.runs.start(shop.order(name))
            case "failing run":
                await host.runs.start(shop.failing(name))
            case "parent":
                await host.runs.start(shop.parent(name, f"shop-{self._rng.randrange(AGENTS)}"))
            case "job":
                await host.queue("jobs").put(name)
            case "message":
                await host.topic("events").publish(str(number), name, consistency="strong")
            case _:
                async with host.lock("keys"):
                    await host.kv.put(name, await self._ledger.work(name, 0.0))
                await host.store("data", consistency="eventual").put(name, number)
