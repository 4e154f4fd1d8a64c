"""Locks and semaphores: `async with host.lock("rebuild", ttl=10) as lock: ... lock.token`.

The law of this file: a lock without its token promises nothing. The token only grows; whatever the
lock protects must refuse a smaller one than it has seen.
"""

from __future__ import annotations

from typing import Final

from quorate.core.errors import LockLost
from quorate.core.group.claims import Claim
from quorate.core.group.holders import Holder
from quorate.core.group.kv import Level
from quorate.core.machine import check_parts, owners

SLOTS_MAX: Final = 1000
"""Holders stand in the line of the lock too."""


def slots_of_lock(shared: bool) -> int:
    """How many may hold at once."""
    return owners.ANY if shared else 1


def check_slots(slots: int) -> int:
    """Raises `UsageError`."""
    check_parts.integer("number of slots", slots, 1, SLOTS_MAX)
    return slots


class Lock(Claim):
    """A lock, or a slot of a semaphore: take it with `async with`, or `acquire` and `release`.

    Taking raises `Timeout` (not granted in time; nobody stands in line any more), `Held` (with
    `wait=False`) and what any command raises. When the lock is lost inside the block, the body is
    cancelled and the block raises `LockLost`."""

    kind = "lock"

    @property
    def token(self) -> int:
        """The fencing token: grows with every grant of this lock; 0 while not held. Those who hold
        together may have the same."""
        return self._token

    async def __aenter__(self) -> Lock:
        await self._enter()
        return self

    async def acquire(self) -> int:
        """Take it without a block, and return the token. Nothing is cancelled when it is lost: see
        `wait_lost`."""
        await self._hold()
        if self._lease is not None and not self.lost:
            self._claims.acquired[self] = self._lease
        return self._token

    async def release(self) -> None:
        """Give it up, from any task; nothing happens if it is not held. Raises `LockLost` if it was
        lost since `acquire`."""
        self._group.own_loop.check()
        if self._lease is None or not self._token:
            return
        why, released = self._lease.lost, self._give_up()
        if why:
            raise LockLost(f"lock {self.name!r} is lost: {why}")
        await self._wait_released(released)

    async def holders(
        self, *, level: Level = "linearizable", timeout: float | None = None
    ) -> list[Holder]:
        """Who holds it now, in the order in which they came."""
        return list((await self._holding(level, timeout)).values())
