"""Clients that take locks, and the checks of mutual exclusion.

Invariants:

- A lock has at most one holder that considers it valid.
- Each token is higher than all earlier tokens of the lock.
- A holder that loses its lock is cancelled before another acquires it.
- A caller whose error says `not_applied` does not hold the lock.
"""

import asyncio
import random
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from quorate.core.coordination import holders
from quorate.core.coordination.locks import Lock
from quorate.core.errors import QuorateError

if TYPE_CHECKING:
    from quorate.chaos.virtual.machine import Machine
    from quorate.chaos.virtual.world import World

NAMES = ("l0", "l1")
TTLS_S = (None, 0.8, 2.0)
"""None selects the host's session lease."""
STOPPED_WITHIN_S = 0.05
"""After a pause, a holder that lost its lock must be cancelled within this time."""


@dataclass(slots=True, eq=False)
class CriticalSection:
    """One critical section in progress."""

    machine: Machine
    lock: Lock
    token: int


class LockClients:
    """The lock clients on all hosts."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._inside: dict[str, list[CriticalSection]] = {name: [] for name in NAMES}
        self._tokens: dict[str, int] = dict.fromkeys(NAMES, 0)
        self.granted = 0
        self.over = False

    def begin(self, machine: Machine) -> None:
        """Start the client of a new process."""
        rng = random.Random(f"lockers {machine.id} {machine.lives} {self._world.seed}")
        machine.spawn(self._take_now_and_then(machine, rng))

    async def _take_now_and_then(self, machine: Machine, rng: random.Random) -> None:
        host: Any = machine.host
        while not self.over:
            await asyncio.sleep(rng.uniform(0.05, 0.5))
            if not machine.running:
                continue
            name = rng.choice(NAMES)
            lock, holding = host.lock(name, ttl=rng.choice(TTLS_S), timeout=3.0), None
            try:
                async with lock:
                    holding = CriticalSection(machine, lock, lock.token)
                    self._enter(name, holding)
                    try:
                        await asyncio.sleep(rng.uniform(0.0, 1.0))
                    finally:
                        self._inside[name] = [
                            one for one in self._inside[name] if one is not holding
                        ]
            except QuorateError as error:
                if holding is None and error.outcome == "not_applied" and self._is_granted(lock):
                    self._world.find(f"{machine.id} holds lock {name}, but its call said: {error}")

    def _is_granted(self, lock: Any) -> bool:
        """Return whether the newest state of the group names this caller as the holder."""
        hosts: list[Any] = [machine.host for machine in self._world.running()]
        newest = max(
            (host.runtime.group.machine for host in hosts),
            key=lambda one: one.revision,
            default=None,
        )
        return newest is not None and lock._owner in holders.holding(newest.lock(lock.name))

    def _enter(self, name: str, holding: CriticalSection) -> None:
        if holding.lock.lost:
            return
        self.granted += 1
        machine = holding.machine
        if holding.token <= self._tokens[name]:
            self._world.find(
                f"{machine.id} holds lock {name} with token {holding.token}, after token "
                f"{self._tokens[name]} was given"
            )
        self._tokens[name] = holding.token
        for other in self._inside[name]:
            if not other.lock.lost:
                self._world.find(
                    f"lock {name} is held twice: by {other.machine.id} with token {other.token} "
                    f"and by {machine.id} with token {holding.token}"
                )
            elif other.machine.awake_s > STOPPED_WITHIN_S:
                self._world.find(
                    f"{machine.id} has lock {name}, but {other.machine.id} is still in the "
                    "critical section after losing the lock"
                )
        self._inside[name].append(holding)

    def on_killed(self, machine: Machine) -> None:
        """Forget the critical sections of a killed host."""
        for name, inside in self._inside.items():
            self._inside[name] = [one for one in inside if one.machine is not machine]
