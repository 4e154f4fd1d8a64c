"""Applies the admission rule to the calls and replies that wait for a slow link to another host."""

from collections.abc import Callable
from typing import Final

from quorate.core.calls.admission import LineStatistics
from quorate.core.calls.link_admission import LinkAdmission, LinkSpeed, flow_by_size
from quorate.core.errors import Overloaded

SMALL_BYTES: Final = 1024
"""A smaller call may use the margin that the others leave."""
TURN_S: Final = 0.5
"""The time allowed for a call's turn, whose commit crosses the same busy links."""


class LinkBacklog:
    """Treats the agent messages that are queued on one link as a waiting line.

    Args:
        peer: The host at the other end.
        queued_bytes: Returns the size of the backlog.
        statistics: Where refusals and waits are counted.
    """

    def __init__(
        self, peer: str, queued_bytes: Callable[[], int], statistics: LineStatistics
    ) -> None:
        self._queued_bytes = queued_bytes
        self._admission = LinkAdmission(f"the link to host {peer!r}", statistics)
        self._speed = LinkSpeed()
        self._size_bytes = 0
        self._measured_at = 0.0
        self.wait_s = 0.0
        """How long a message could expect to wait at the last `measure`."""

    def measure(self, now: float) -> int:
        """Return the size of the backlog. Call this before and after adding to it."""
        size_bytes = self._queued_bytes()
        if self._size_bytes and size_bytes:  # otherwise the link has been idle for a while
            self._speed.observe(self._measured_at, now, max(0, self._size_bytes - size_bytes))
        self._size_bytes = size_bytes
        self._measured_at = now
        self.wait_s = size_bytes * self._speed.byte_s(now)
        return size_bytes

    def admit(self, method: str, size_bytes: int, deadline: float, now: float) -> Overloaded | None:
        """Return the error for a call that would be late, or None. A reply's size is given as 0."""
        self.measure(now)
        needs_s = self.wait_s and self.wait_s + size_bytes * self._speed.byte_s(now)
        is_small = 0 < size_bytes <= SMALL_BYTES
        needs_s += 0.0 if is_small else min(self.wait_s, TURN_S)
        flow = None if is_small else flow_by_size(method, size_bytes)
        return self._admission.check(now, flow, needs_s, deadline)
