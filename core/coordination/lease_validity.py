"""Tracks how long the holder of a lease may rely on it.

The holder measures the TTL with its monotonic clock, from just before it sent the last successful
keepalive, and subtracts a margin. The leader measures from when it received that keepalive. As long
as the clocks drift by less than the margin, the holder stops before the group can let another
holder in. A lease that is lost stays lost.
"""

from dataclasses import dataclass
from typing import Protocol, cast

from quorate.core.errors import LeaseExpired, UsageError

DRIFT_RATIO = 0.05
"""The tolerated difference between clock rates, which is far more than real clocks have."""
MARGIN_S = 0.1
"""Time for the holder's code to stop, in addition to the drift."""
ATTEMPTS_PER_PERIOD_MAX = 4
RETRY_MIN_S = 0.05


class Leased(Protocol):
    """A `Lease`, or its counterpart in `quorate.sync`."""

    @property
    def id(self) -> int: ...
    @property
    def lost(self) -> str: ...


def lease_id(lease: Leased | int) -> int:
    """Return the lease's ID, or raise `LeaseExpired` if its holder has lost it.

    Other invalid arguments are left to the validation of the command.
    """
    if why := getattr(lease, "lost", ""):
        raise LeaseExpired(f"{lease!r} is lost: {why}")
    if isinstance(lease, list | tuple):  # a command would mistake it for a TTL
        raise UsageError(f"lease= takes a lease or its ID, not {lease!r:.60}")
    return cast(int, getattr(lease, "id", lease))


def margin_s(ttl_s: float) -> float:
    """Return how long before its expiry the holder treats a lease as lost."""
    return min(ttl_s / 4, MARGIN_S + DRIFT_RATIO * ttl_s)


@dataclass(slots=True)
class LeaseValidity:
    """One held lease. Times are seconds on the holder's monotonic clock."""

    lease: int
    ttl_s: float
    confirmed_at: float
    """When the last successful keepalive (or the grant) was *sent*."""
    tried_at: float = 0.0
    lost: str = ""
    """Why the lease was lost, or "" while it is held."""
    is_renewed: bool = False
    """Whether a keepalive has been confirmed, which shows that the leader has applied the grant."""

    @property
    def valid_until(self) -> float:
        """The time from which the holder must treat the lease as lost."""
        return self.confirmed_at + self.ttl_s - margin_s(self.ttl_s)

    @property
    def due_at(self) -> float:
        """When to send the next keepalive: a third of the TTL after a success, then at short
        intervals.
        """
        first = self.confirmed_at + self.ttl_s / 3
        return max(first, self.tried_at + self.retry_s)

    @property
    def retry_s(self) -> float:
        """How long to wait for a keepalive's response before sending another."""
        return max(RETRY_MIN_S, self.ttl_s / 3 / ATTEMPTS_PER_PERIOD_MAX)

    def on_sent(self, now: float) -> None:
        self.tried_at = now

    def on_confirmed(self, sent_at: float) -> None:
        """Record that the leader confirmed a keepalive that was sent at `sent_at`."""
        if not self.lost:
            self.confirmed_at = max(self.confirmed_at, sent_at)
            self.is_renewed = True

    def on_refused(self) -> None:
        """Record that the group no longer has the lease."""
        self.lost = self.lost or "the cluster reports that it expired or was revoked"

    def check(self, now: float) -> bool:
        """Return whether the lease is still valid at `now`, and mark it as lost if not."""
        if not self.lost and now >= self.valid_until:
            self.lost = (
                f"it could not be renewed in time (last renewed {now - self.confirmed_at:.2f} s "
                f"ago, ttl {self.ttl_s:g} s)"
            )
        return not self.lost
