"""An external register that checks the fencing tokens of agents' effects.

It refuses a token below the highest that it has seen for a name. Requests are delayed, sometimes
for seconds, and arrive even if their sender has been killed.
"""

import asyncio
import random
from typing import Any

from quorate.chaos.selftest.subjects.agents.history import Effect, Record, TurnRow
from quorate.chaos.virtual.time import EventQueue, Incarnation
from quorate.core.system.tasks import resolve

HOP_S = (0.0005, 0.004)
LATE_PROBABILITY = 0.05
LATE_S = 2.0


class OutsideRegister:
    """The register, shared by all agents."""

    def __init__(self, queue: EventQueue, rng: random.Random, record: Record) -> None:
        self._queue, self._rng, self._record = queue, rng, record
        self._highest: dict[str, int] = {}

    def write(self, incarnation: Incarnation, turn: TurnRow, token: int) -> Any:
        """Send an effect. The future resolves to whether it was accepted, if the process
        survives.
        """
        reply = asyncio.get_running_loop().create_future()
        delay = self._rng.uniform(*HOP_S)
        if self._rng.random() < LATE_PROBABILITY:
            delay += self._rng.random() * LATE_S

        def arrive() -> None:
            accepted = self._accept(turn, token)
            back = self._rng.uniform(*HOP_S)
            self._queue.after(back, lambda: incarnation.run(lambda: resolve(reply, accepted)))

        self._queue.after(delay, arrive)
        return reply

    def _accept(self, turn: TurnRow, token: int) -> bool:
        if token < self._highest.get(turn.name, 0):
            return False
        self._highest[turn.name] = token
        self._record.effects.append(Effect(self._queue.now, turn.name, token, turn))
        return True
