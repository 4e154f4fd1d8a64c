"""The clients of the subject `group`, which make random calls through `host.kv`.

Every call has a deadline and is not retried. A client ends with its host's process, and its open
calls then have unknown outcomes.
"""

import asyncio
import random
from collections.abc import Coroutine
from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING, Any

from quorate.chaos.selftest.subjects.group.history import History, Kind, Op
from quorate.core.coordination.kv import Receipt
from quorate.core.errors import QuorateError, Refused, UsageError
from quorate.core.values import codec

if TYPE_CHECKING:
    from quorate.chaos.virtual.machine import Machine
    from quorate.chaos.virtual.world import World

DEADLINE_S = 4.0
REGISTERS = ("r0", "r1", "r2")
HUGE_BYTES = (0, 0, 0, 0, 300_000, 1_200_000)
"""A run draws one of these sizes. The last is stored in chunks, as a large value."""
HUGE_EVERY_CALLS = 20
HUGE_VALUES_MAX = 3


@dataclass(frozen=True, slots=True)
class Load:
    """The load of one host's clients."""

    writes_per_s: float = 6.0
    reads_per_s: float = 3.0
    burst_probability: float = 0.02
    large_probability: float = 0.02
    large_bytes: int = 16_000
    huge_bytes: int = 0


def draw_load(rng: random.Random) -> Load:
    return Load(
        writes_per_s=rng.choice((3.0, 8.0, 20.0)),
        reads_per_s=rng.choice((1.0, 6.0)),
        large_probability=rng.choice((0.0, 0.02, 0.05)),
        large_bytes=rng.choice((4_000, 40_000)),
    )


class Callers:
    """The readers and writers on all hosts."""

    def __init__(self, world: World, history: History, load: Load) -> None:
        self._world, self._history, self._load = world, history, load
        self._ids = count(1)
        self._seen: dict[str, str | None] = {}
        """The last value read from each key, so that a compare-and-set has a chance to succeed."""
        self.over = False
        self.huge: list[Op] = []

    def begin(self, machine: Machine) -> None:
        """Start the clients of a new process."""
        rng = random.Random(f"callers {machine.id} {machine.lives} {self._world.seed}")
        machine.spawn(self._write_now_and_then(machine, rng))
        machine.spawn(self._read_now_and_then(machine, rng))

    async def _write_now_and_then(self, machine: Machine, rng: random.Random) -> None:
        load = self._load
        while not self.over:
            await asyncio.sleep(rng.expovariate(load.writes_per_s))
            calls = rng.randint(10, 60) if rng.random() < load.burst_probability else 1
            if machine.running and not self.over:
                for _ in range(calls):
                    self.write(machine, rng)

    async def _read_now_and_then(self, machine: Machine, rng: random.Random) -> None:
        while not self.over:
            await asyncio.sleep(rng.expovariate(self._load.reads_per_s))
            if machine.running and not self.over:
                machine.spawn(self.read(machine, rng.choice(REGISTERS)))

    # --- calls ------------------------------------------------------------------------------------

    def write(self, machine: Machine, rng: random.Random) -> Op:
        """Start one random write."""
        number, roll = next(self._ids), rng.random()
        value = f"{machine.id}{number}"
        if self._load.huge_bytes and len(self.huge) < min(
            number // HUGE_EVERY_CALLS, HUGE_VALUES_MAX
        ):
            self.huge.append(self.add(machine, number, value + "." * self._load.huge_bytes))
            return self.huge[-1]
        if roll < 0.5:
            if rng.random() < self._load.large_probability:
                value += "." * rng.randint(self._load.large_bytes // 4, self._load.large_bytes)
            return self.add(machine, number, value)
        kv, key = machine.live_host.kv, rng.choice(REGISTERS)
        if roll < 0.75:
            op = self._invoke(machine, number, "set", key, value)
            return self._begin(machine, op, kv.put(key, value, timeout=DEADLINE_S))
        op = self._invoke(machine, number, "cas", key, value, self._seen.get(key))
        call = kv.cas(key, value, expected=op.expected, timeout=DEADLINE_S)
        return self._begin(machine, op, call)

    def add(self, machine: Machine, number: int = 0, value: str = "") -> Op:
        """Write a key that nobody else writes."""
        number = number or next(self._ids)
        key, value = f"w/{number:06d}", value or f"{machine.id}{number}"
        op = self._invoke(machine, number, "add", key, value)
        call = machine.live_host.kv.put(key, value, timeout=DEADLINE_S)
        return self._begin(machine, op, call)

    def _begin(self, machine: Machine, op: Op, call: Coroutine[Any, Any, Receipt]) -> Op:
        if op.value is not None:
            self._history.written[codec.encode_value(op.value)] = op
        machine.spawn(self._end(machine, op, call))
        return op

    async def read(self, machine: Machine, key: str) -> None:
        """Make one linearizable read."""
        op, host = self._invoke(machine, next(self._ids), "read", key, None), machine.live_host
        try:
            op.value = await host.kv.get(key, timeout=DEADLINE_S)
            op.index, op.outcome = host.runtime.folder.state.applied_index, "ok"
            self._seen[key] = op.value
        except QuorateError:
            op.outcome = "no"
        self._over(machine, op)

    # --- recording --------------------------------------------------------------------------------

    def _invoke(
        self,
        machine: Machine,
        number: int,
        kind: Kind,
        key: str,
        value: str | None,
        expected: str | None = None,
    ) -> Op:
        now = self._world.now
        deadline = now + DEADLINE_S - machine.paused_s
        return self._history.invoke(
            Op(number, machine.id, kind, key, value, now, expected, deadline=deadline)
        )

    async def _end(self, machine: Machine, op: Op, call: Coroutine[Any, Any, Receipt]) -> None:
        try:
            receipt = await call
            op.outcome, op.index, op.revision = "ok", receipt.index, receipt.revision
        except Refused:
            op.outcome, op.swapped = "ok", False
        except UsageError:
            op.outcome = "no"
        except QuorateError as error:
            op.outcome = "no" if error.outcome == "not_applied" else "unknown"
        self._over(machine, op)

    def _over(self, machine: Machine, op: Op) -> None:
        """Record the end of a call, and extend its deadline by the time its host was paused."""
        op.returned = self._world.now
        op.deadline += machine.paused_s

    def on_killed(self, machine: Machine) -> None:
        """Record the open calls of a killed host as unknown."""
        for op in self._history.ops:
            if op.client == machine.id and op.outcome == "pending":
                op.outcome, op.returned, op.deadline = "unknown", self._world.now, self._world.now
