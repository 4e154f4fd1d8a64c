"""Programs, jobs and agents that send numbered messages of every kind."""

import asyncio
import random
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, ClassVar, Final

from quorate import Agent, Host, QuorateError
from quorate.chaos.selftest.subjects.order.checker import (
    QUEUED,
    STORED,
    UNSTORED,
    OrderChecker,
    Sent,
    ask_of_job,
)
from quorate.core.system.tasks import retrieve_error
from quorate.hosts.agents.model.turn import current_turn

PREFIX: Final = "order-"
LOG: Final = "order-log"
SLOW_LOG: Final = "order-slow-log"
"""Gets the bursts of jobs, which would make other asks time out."""
SENDER: Final = "order-sender"
FINISHED: Final = "it has finished"
BURST_ASKS: Final = 10
ASKS_PER_TIMEOUT: Final = 6
"""A burst outlasts the timeout of its asks."""


@dataclass(eq=False)
class Senders:
    """Sends messages for the code that calls it, and reports them to the checker."""

    checker: OrderChecker
    rng: random.Random

    def _record(self, sender: str, target: str, kind: str) -> Sent:
        turn = current_turn.get()
        if kind == "exactly_once" and turn is not None and turn.can_write:
            kind = STORED
        message = Sent(len(self.checker.sent), kind, sender, target, turn, is_stale=False)
        for machine in self.checker.world.serving():
            state = machine.live_host.runtime.group.machine
            if turn is not None and (record := state.agent(sender)):
                message.is_stale |= record.epoch > turn.activation.epoch
        self.checker.on_sent(message)
        return message

    def send(self, agents: Any, sender: str, kinds: tuple[str, ...] = UNSTORED) -> None:
        """Send a few messages to `LOG`, without waiting for any. Raises `QuorateError`."""
        log = agents.get(LOG)
        for kind in self.rng.choices(kinds, k=self.rng.randint(1, 3)):
            message = self._record(sender, LOG, kind)
            try:
                if kind == "ask":
                    log.ask.take(message.number).future.add_done_callback(retrieve_error)
                else:
                    log.options(delivery=kind).tell.take(message.number)
            except QuorateError:
                self.checker.pending.remove(message)
                raise

    async def send_burst(self, host: Host, sender: str, _: object) -> None:
        """Handle a job, whose asks the host keeps waiting or resends instead of failing them."""

        async def ask() -> None:
            message = self._record(sender, SLOW_LOG, "ask")
            ask_of_job.set(message)
            work_s = host.settings.timeout_s / ASKS_PER_TIMEOUT
            await host.agents.get(SLOW_LOG).take(message.number, work_s)

        await asyncio.gather(*(ask() for _ in range(BURST_ASKS)), return_exceptions=True)


class Party(Agent):
    """A receiver or a sender, according to its name."""

    consistency = "eventual"
    kind = "order.Party"
    crashes_max = 1000  # its hosts are killed on purpose
    senders: ClassVar[Senders]

    async def take(self, number: int, work_s: float = 0.01) -> None:
        self.senders.checker.on_handled(number)
        await asyncio.sleep(work_s)

    async def watch(self, name: str) -> None:
        await self.monitor(name)

    async def on_down(self, name: str, reason: str) -> None:
        self.senders.checker.on_down(name, has_stopped_itself=FINISHED in reason)

    async def on_activate(self) -> None:
        if self.name == SENDER:
            self._lingering = asyncio.create_task(self._send_without_lease())

    async def _send_without_lease(self) -> None:
        with suppress(QuorateError):
            while True:
                await asyncio.sleep(0.2)
                if not self.fence.holds:
                    self._send_as_task(QUEUED)

    async def send(self, *, stops: bool = False) -> None:
        await self.state.put("key", 0, consistency="strong")
        self.senders.send(self.agents, self.name)
        if stops:
            await self.stop(FINISHED)

    async def send_from_task(self) -> None:
        await self.send()
        self._sending = asyncio.create_task(self._send_soon())

    async def _send_soon(self) -> None:
        await asyncio.sleep(self.senders.rng.choice((0.0, 0.005, 0.02)))
        with suppress(QuorateError):
            self._send_as_task(UNSTORED)

    def _send_as_task(self, kinds: tuple[str, ...]) -> None:
        """Send unless the host is about to stop, because it would not wait for a task."""
        if self.senders.checker.world.machines[self.host_id].takes_calls:
            self.senders.send(self.agents, self.name, kinds)
