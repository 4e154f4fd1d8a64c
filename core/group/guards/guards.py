"""All limits and breakers that one process uses.

The law of this file: all handles of one name share one purse or circuit, which is made at the first
use; until then guards cost nothing.
"""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import Final, TypeVar

from quorate.core.errors import Overloaded, Stopped
from quorate.core.group.guards.circuit import Circuit
from quorate.core.group.guards.errand import Errand, Options
from quorate.core.group.guards.purse import Purse
from quorate.core.group.leases import Leases
from quorate.core.group.way import Way

E = TypeVar("E", bound=Errand)
NAMES_MAX: Final = 10_000
"""Of each kind; beyond it the oldest idle ones are forgotten."""
WIND_DOWN_S: Final = 0.5


class Guards:
    """See the law above."""

    def __init__(self, way: Way, leases: Leases) -> None:
        self.way = way
        self._leases = leases
        self._purses: dict[str, Purse] = {}
        self._circuits: dict[str, Circuit] = {}
        self.stopped = False

    def purse(self, name: str, options: Options) -> Purse:
        self._check()
        known = self._purses
        purse = known.get(name) or _add(known, name, Purse(self.way, self._leases, name))
        purse.name_options(options)
        return purse

    def circuit(self, name: str, options: Options) -> Circuit:
        self._check()
        circuit = self._circuits.get(name) or _add(self._circuits, name, Circuit(self.way, name))
        circuit.name_options(options)
        return circuit

    def on_new_group(self) -> None:
        """The cluster was restored or wiped, and may lack the options of the guards in use."""
        for errand in (*self._purses.values(), *self._circuits.values()):
            errand.forget_told()

    def _check(self) -> None:
        self.way.own_loop.check()
        if self.stopped or self.way.stopped:
            raise Stopped("the host is stopped or stopping")

    async def stop(self, *, give_up: bool) -> None:
        """End all waits. `give_up`: hand back what is not spent, and tell what is not told."""
        self.stopped = True
        errands = [*self._purses.values(), *self._circuits.values()]
        for errand in errands:
            errand.wind_down()
        if give_up and (tasks := _at_work(errands)):
            await asyncio.wait(tasks, timeout=WIND_DOWN_S)
        for errand in errands:
            errand.over = True
        if tasks := _at_work(errands):
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


def _at_work(errands: list[Purse | Circuit]) -> list[asyncio.Task[None]]:
    return [one.task for one in errands if one.task is not None and not one.task.done()]


def _add(known: dict[str, E], name: str, errand: E) -> E:
    if len(known) >= NAMES_MAX:
        for idle in list(islice((key for key, one in known.items() if one.idle), NAMES_MAX // 10)):
            del known[idle]
    if len(known) >= NAMES_MAX:
        raise Overloaded(f"{errand.rows.what}: {NAMES_MAX} others are in use here at this moment")
    known[name] = errand
    return errand
