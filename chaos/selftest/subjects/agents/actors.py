"""The agents of the subject `agents`. Each message carries a plan of what its turn should do."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, ClassVar

from quorate.chaos.selftest.subjects.agents.fenced_register import OutsideRegister
from quorate.chaos.selftest.subjects.agents.history import (
    ActivationStart,
    FencedOp,
    Record,
    TurnRow,
)
from quorate.chaos.selftest.subjects.agents.mix import Mix
from quorate.chaos.virtual.time import EventQueue, Incarnation
from quorate.hosts.agents.model.hooks import shared
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.api.agent import Agent

LOG = "log"
"""The key of the list to which every strong write appends."""
START_FAILS = "start fails"
"""The argument that lists the hosts on which `on_start` raises."""


class PlannedError(Exception):
    """Raised by a turn whose plan says so."""


@dataclass(slots=True)
class AgentProcess:
    """One process that runs agents."""

    host: str
    process: Incarnation
    queue: EventQueue
    record: Record
    register: OutsideRegister
    over: Callable[[int, int], bool]
    """Given a message ID and epoch, whether its sender was known to be superseded on arrival."""


class Worker(Agent):
    """An agent that executes plans and records what it does."""

    consistency = "eventual"
    kind: ClassVar[str] = "worker"
    crashes_max = 1000  # its hosts are killed on purpose
    idle_after_s: ClassVar[float | None] = 0.7
    mailbox_messages_max: ClassVar[int] = 64
    site: ClassVar[AgentProcess]

    # --- hooks ------------------------------------------------------------------------------------

    async def on_start(self) -> None:
        self._is_here()
        await asyncio.sleep(self.args.get("start_s", 0.0))
        self._came_up()
        if self.site.host in self.args.get(START_FAILS, ()):
            raise PlannedError(START_FAILS)

    async def on_activate(self) -> None:
        self._is_here()
        self._came_up()

    def _came_up(self) -> None:
        site = self.site
        row = ActivationStart(site.queue.now, self.name, self.life, self.epoch, site.host)
        site.record.activated.append(row)

    async def on_checkpoint(self) -> Any:
        return self.epoch

    async def on_restore(self, value: Any) -> None:
        self.site.record.restored.append((self.name, self.life, int(value), self.epoch))

    # --- messages ---------------------------------------------------------------------------------

    async def work(self, source: str, number: int, message: int, plan: dict[str, Any]) -> Any:
        """Execute a plan of fenced actions, external effects, writes and messages."""
        turn = self._begins(source, number, message)
        turn.rests_on = plan.get("rests_on", ())
        for _ in range(plan.get("acts", 0)):
            self._act()
            await asyncio.sleep(plan.get("step_s", 0.0))
        for _ in range(plan.get("effects", 0)):
            await self._effect(turn)
        if plan.get("strong"):
            await self._note(message)
        if plan.get("eventual"):
            await self.state.put("last", message)
        if "remind_s" in plan:
            await self.remind(f"r{message}", after=plan["remind_s"], data=message)
        if "timer_s" in plan:
            self.timer(self._on_timer, after=plan["timer_s"])
        for target, message_id, relayed in plan.get("relay", ()):
            log = await self.state.get(LOG, default=[], level="linearizable")
            self._send(target, message_id, {**relayed, "rests_on": log[-1:]})
        if plan.get("raise"):
            raise PlannedError("as planned")
        turn.ended = self.site.queue.now
        return [self.life, self.epoch]

    @shared
    async def look(self) -> Any:
        """Return the agent's host, incarnation and epoch."""
        return [self.host_id, self.life, self.epoch]

    async def report(self) -> Any:
        """Return the agent's incarnation and its list of strong writes."""
        return [self.life, await self.state.get(LOG, default=[])]

    # --- actions ----------------------------------------------------------------------------------

    def _begins(self, source: str, number: int, message: int) -> TurnRow:
        site, caller = self.site, self.caller
        row = TurnRow(
            name=self.name,
            life=self.life,
            epoch=self.epoch,
            host=site.host,
            source=source,
            number=number,
            message=message,
            began=site.queue.now,
        )
        turn = current_turn.get()
        if caller is not None and caller.name and turn is not None:
            row.caller_over = site.over(turn.message.id, caller.epoch)
        site.record.turns.append(row)
        self._is_here()
        return row

    async def on_reminder(self, id: str, data: Any) -> None:
        self._is_here()
        await self._note(-data)

    async def _on_timer(self) -> None:
        self._is_here()

    async def _note(self, entry: int) -> None:
        """Append an entry to the list of strong writes."""
        known = await self.state.get(LOG, default=[])
        await self.state.put(LOG, [*known, entry], consistency="strong")

    def _is_here(self) -> None:
        """Record the start of a turn as an action, because it requires a valid lease."""
        site = self.site
        site.record.acts.append(
            FencedOp(site.queue.now, self.name, self.life, self.fence.token, site.host)
        )

    def _act(self) -> None:
        site = self.site
        token = self.fence.check()
        site.record.acts.append(FencedOp(site.queue.now, self.name, self.life, token, site.host))

    async def _effect(self, turn: TurnRow) -> None:
        site = self.site
        token = self.fence.check()
        self._act()
        await site.register.write(site.process, turn, token)

    def _send(self, target: str, message: int, relayed: dict[str, Any]) -> None:
        source = f"agent {self.name}.{self.epoch}"
        number = self.site.record.number(source, target)
        self.agents.get(target).tell.work(source, number, message, relayed)


def worker_at(site: AgentProcess, mix: Mix) -> type[Worker]:
    """Create the agent class for one process."""
    names = {
        "site": site,
        "eager": mix.eager,
        "share_commits": mix.share_commits,
        "__module__": __name__,
        "__qualname__": Worker.__qualname__,
    }
    return type("Worker", (Worker,), names)
