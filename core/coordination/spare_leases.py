"""Keeps the lease of a released lock for a moment, so that the next lock needs no new one.

Invariant: nothing is attached to a spare lease, and no command in flight can attach anything.
"""

from functools import partial
from typing import Final

from quorate.core.coordination.leases import Lease, Leases
from quorate.core.system.clock import Scheduler, Timer

SPARE_S: Final = 2.0
"""How long a lease waits for another lock before it is revoked."""


class SpareLeases:
    """The spare leases of one host or client."""

    def __init__(self, leases: Leases, scheduler: Scheduler) -> None:
        self._leases = leases
        self._scheduler = scheduler
        self._timers: dict[float, dict[Lease, Timer]] = {}
        """By TTL, the leases and the timers that revoke them."""
        self._is_closed = False

    def add(self, lease: Lease) -> None:
        """Keep a lease whose lock has been released."""
        if self._is_closed:
            self._leases.drop(lease)
        else:
            timer = self._scheduler.call_later(SPARE_S, partial(self._revoke, lease))
            self._timers.setdefault(lease.ttl, {})[lease] = timer

    def take(self, ttl_s: float) -> Lease | None:
        """Return the newest lease with this TTL, unless it has missed a renewal."""
        lease = next(reversed(self._timers.get(ttl_s, {})), None)
        return self._remove(lease) if lease and lease.remaining > ttl_s / 2 else None

    def close(self) -> None:
        """Revoke all spare leases, and keep no more."""
        self._is_closed = True
        for lease in [lease for timers in self._timers.values() for lease in timers]:
            self._revoke(lease)

    def _revoke(self, lease: Lease) -> None:
        self._leases.drop(self._remove(lease))

    def _remove(self, lease: Lease) -> Lease:
        timers = self._timers[lease.ttl]
        timers.pop(lease).cancel()
        if not timers:
            del self._timers[lease.ttl]
        return lease
