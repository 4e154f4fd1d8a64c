"""The subject `order`, which runs beside `agents` and `routine`, or alone."""

import asyncio
import random
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate import Host, QuorateError
from quorate.chaos.patches import Change
from quorate.chaos.selftest.subjects.order.checker import OrderChecker
from quorate.chaos.selftest.subjects.order.excuses import probes
from quorate.chaos.selftest.subjects.order.workload import (
    LOG,
    PREFIX,
    SENDER,
    SLOW_LOG,
    Party,
    Senders,
)
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.run import ANSWERED_MIN_CALLS
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.core.system.tasks import retrieve_error

ORDER: Final = "order"
ROUND_PROBABILITY: Final = {"routine": 0.04, "agents": 0.1, ORDER: 0.5}
"""The first subject of a run -> the chance that a round begins in a tenth of a second."""


class OrderSubject(Subject):
    """Checks the order of messages. Beside `routine`, it also checks that none is lost."""

    name = ORDER

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._rng = random.Random(f"order {options.seed}")
        self._checker = OrderChecker(world, "routine" in options.subjects, sent=[], pending=[])
        self._senders = Senders(self._checker, self._rng)
        shares = self._rng.choice((None, True))
        self._class = type("Party", (Party,), {"senders": self._senders, "share_commits": shares})
        self._round_probability = ROUND_PROBABILITY[options.subjects[0]]
        self._is_calm = False

    def changes(self) -> tuple[Change, ...]:
        return probes(self._checker)

    def on_process(self, machine: Machine) -> None:
        machine.spawn(self._work(machine.live_host, _process_of(machine)))

    async def _work(self, host: Host, process: str) -> None:
        host.agents.register(self._class)
        with suppress(QuorateError):
            await host.agents.ready(30)
            await host.queue(ORDER).work(partial(self._senders.send_burst, host, process))

    def look(self) -> None:
        callers = [machine for machine in self.world.serving() if machine.takes_calls]
        if self._is_calm and not self._lacks_messages():
            self._round_probability = 0.0
        if callers and self._rng.random() < self._round_probability:
            machine = self._rng.choice(callers)
            machine.open_calls += 1
            machine.spawn(self._round(machine))

    async def _round(self, machine: Machine) -> None:
        """Have a job, a program, a new worker or `SENDER` send messages, often during a move."""
        rng = self._rng
        agents: Any = machine.live_host.agents
        start = partial(agents.start, self._class, on_conflict="use_existing")
        with suppress(QuorateError):
            log = await start(LOG)
            sender = await start(SENDER)
            if rng.random() < 0.4:
                move = agents.move(rng.choice((LOG, LOG, SENDER)), machine.id)
                asyncio.create_task(move).add_done_callback(retrieve_error)
            roll = rng.random()
            if roll < 0.05:
                await start(SLOW_LOG)
                await machine.live_host.queue(ORDER).put(0)
            elif roll < 0.25:
                self._senders.send(agents, _process_of(machine))
                await log.watch(SENDER)  # keeps the host up until they are handled
            elif roll < 0.5:
                name = f"{PREFIX}{rng.getrandbits(32)}"
                worker = await start(name)
                await log.watch(name)
                await worker.send(stops=rng.random() < 0.7)
                await agents.stop(name)
            else:
                await asyncio.gather(sender.send(), sender.send_from_task(), sender.send())
        machine.open_calls -= 1

    def calm(self) -> None:
        self._is_calm = True

    def _lacks_messages(self) -> bool:
        """Return whether the faults have let too few messages be sent for a verdict."""
        return self.options.subjects == (ORDER,) and len(self._checker.sent) < ANSWERED_MIN_CALLS

    def missing(self) -> str:
        if self._lacks_messages():
            return "too few messages were sent"
        for message in self._checker.pending:
            if self._checker.is_strict and not message.is_stale:
                return f"{message} was not handled"
        return ""

    def counts(self) -> dict[str, int]:
        return {
            "answered" if self.options.subjects == (ORDER,) else "ordered": len(self._checker.sent)
        }


def _process_of(machine: Machine) -> str:
    return f"{machine.id}.{machine.lives}"
