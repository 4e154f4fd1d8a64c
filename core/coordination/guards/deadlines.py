"""Deadlines of guards in cluster time, on hosts and on clients.

The rows of guards are attached to leases, which a new leader restarts. Each row therefore also
holds its deadline in cluster time, and ends at the earlier of the two. An old row can have the
deadline 0, which means none.
"""

from math import ceil, inf
from typing import Final

from quorate.core.group.transport import GroupTransport

FRESH_S: Final = 1.0
"""A reading of cluster time is continued by the local monotonic clock for this long."""


class Deadlines:
    """Converts between cluster time and this process's monotonic clock, always erring late."""

    def __init__(self, transport: GroupTransport) -> None:
        self._transport = transport
        self._now = transport.clock.monotonic
        self._ms: int | None = None
        self._asked_at = self._answered_at = -inf

    async def refresh(self, timeout: float | None = None) -> None:
        """Read the cluster time, unless the last reading is fresh. Raises `Unavailable`."""
        asked_at = self._now()
        if asked_at > self._answered_at + FRESH_S:
            self._ms = await self._transport.read_time_ms(timeout)
            self._asked_at, self._answered_at = asked_at, self._now()

    def after(self, seconds: float) -> int:
        """Return the deadline that is `seconds` from now."""
        if self._ms is None:
            return 0
        return self._ms + ceil(1000 * (self._now() - self._asked_at + seconds))

    def local(self, deadline_ms: int) -> float:
        """Return a deadline as a time of the monotonic clock; infinity if it is not known."""
        if self._ms is None or not deadline_ms:
            return inf
        return self._answered_at + (deadline_ms - self._ms) / 1000
