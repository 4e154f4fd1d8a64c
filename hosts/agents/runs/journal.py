"""What one run has done, as the group keeps it, and the door through which more comes there.

The law of this file: a row is written under the epoch of the agent's binding, so of two hosts that
work on one run only one is heard. `keep` returns when the row is certainly there.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import Fenced, LimitExceeded, QuorateError, Stopped, UsageError
from quorate.core.machine.effects import OPEN_RUNS
from quorate.hosts.agents.runs.rows import (
    OWN,
    RUNS,
    STEPS,
    RunRow,
    StepRow,
    open_key,
    read_run,
    read_step,
    step_key,
)

if TYPE_CHECKING:
    from quorate.core.group.bindings import Bindings
    from quorate.hosts.agents.activation.activation import Activation

STEPS_MAX: Final = 10_000
KEEP_TRY_S: Final = 5.0
AGAIN_S: Final = 0.1


class Journal:
    """Of one run, while the agent is on this host."""

    def __init__(self, bindings: Bindings, activation: Activation, id_: str) -> None:
        self._bindings = bindings
        self._activation = activation
        self._machine = activation.host.world.group.machine
        self._wall = activation.host.world.group.clock.wall
        self.id = id_
        self.steps: dict[str, StepRow] = {}
        self._number = 0
        for row in self._machine.kv_rows(f"{id_}*", STEPS):
            step = read_step(row.value)
            if step is not None:
                self.steps[row.key[len(id_) + 1 :]] = step
                self._number = max(self._number, step.number)

    @property
    def run(self) -> RunRow:
        """As it is now."""
        record = self._machine.kv_get(self.id, RUNS)
        assert record is not None, "a run is kept for longer than it is open"
        return read_run(record.value)

    def is_of_earlier_life(self) -> bool:
        """Whether an agent of this name that has died since, with its state, did steps of it."""
        activation = self._activation
        row = self._machine.kv_get(open_key(activation.name, self.id), OPEN_RUNS)
        if row is None or row.create_revision > activation.life or activation.cls.cls.keep_state:
            return False
        steps = self._machine.kv_rows(f"{self.id}*", STEPS)
        return any(step.mod_revision < activation.life for step in steps)

    def now_ms(self) -> int:
        return int(self._wall() * 1000)

    def expected(self, version: int) -> dict[str, set[str]]:
        """The steps that a program of this version asks for again: result it had -> names."""
        found: dict[str, set[str]] = {}
        for name, step in self.steps.items():
            if step.ended and step.version >= version and name[0] != OWN:
                found.setdefault(step.before, set()).add(name)
        return found

    # --- writing ----------------------------------------------------------------------------------

    def next(self, before: str, **more: Any) -> StepRow:
        """The row of a step that ends now. Raises `LimitExceeded`."""
        if self._number >= STEPS_MAX:
            raise LimitExceeded(
                f"run {self.id!r} has {STEPS_MAX} steps: let one step start further runs"
            )
        self._number += 1
        version = self._activation.cls.cls.version
        return StepRow(self._number, self.now_ms(), version, before, **more)

    def look(self, name: str) -> StepRow | None:
        """The step as the group has it by now: a turn of the agent may have written it."""
        record = self._machine.kv_get(step_key(self.id, name), STEPS)
        step = None if record is None else read_step(record.value)
        if step is not None:
            self.steps[name] = step
        return step

    async def keep_step(self, name: str, step: StepRow) -> None:
        """Raises as `keep`."""
        await self.keep(STEPS, step_key(self.id, name), step.encode())
        self.steps[name] = step

    async def keep(self, namespace: str, key: str, data: bytes) -> None:
        """Write a row, however often it takes. Raises `Fenced` when the agent is not this host's
        any more."""
        activation = self._activation
        while activation.alive:
            try:
                await self._bindings.commit(
                    activation.name,
                    activation.epoch,
                    [[namespace, key, data, 0]],
                    timeout=KEEP_TRY_S,
                )
                return
            except (Fenced, Stopped, UsageError):
                raise
            except QuorateError:  # the world is in the way; written twice it is the same row
                await asyncio.sleep(AGAIN_S)
        raise Fenced(f"agent {activation.name!r} left this host")
