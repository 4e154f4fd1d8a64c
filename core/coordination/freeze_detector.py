"""Tells a process that froze from one that lost a lease while it was running."""

from collections.abc import Callable
from math import inf


class FreezeDetector:
    """Detects freezes by the lateness of the timer that renews a lease.

    Args:
        now: Returns the monotonic time.
        ttl_s: The TTL of the lease. A timer that is late by a renewal period shows a freeze.
    """

    def __init__(self, now: Callable[[], float], ttl_s: float) -> None:
        self._now, self._late_s = now, ttl_s / 3
        self._due_at, self._froze_at = inf, -inf
        self._froze_s = 0.0

    def expect(self, due_at: float = inf) -> None:
        """Record when the next timer is due. By default, there is none."""
        if self._is_overdue():
            self._froze_at, self._froze_s = self._now(), self._now() - self._due_at
        self._due_at = due_at

    def froze_since(self, at: float) -> bool:
        """Return whether a freeze has ended after the monotonic time `at`."""
        return self._froze_at > at or self._is_overdue()

    def last_freeze_s(self) -> float:
        """Return how late the timer was in the latest freeze, which lasted at least that long."""
        return self._now() - self._due_at if self._is_overdue() else self._froze_s

    def _is_overdue(self) -> bool:
        return self._now() - self._due_at > self._late_s
