"""Applies the admission rule to the calls and replies that wait for a slow link to another host."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from quorate.core.admission import (
    LINK_MARGIN_RATIO,
    Admission,
    LineStatistics,
    ServiceTime,
    flow_by_size,
)
from quorate.core.errors import Overloaded

SMALL_BYTES: Final = 1024
"""A smaller call may use the margin that the others leave."""


class LinkAdmission:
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
        self._admission = Admission(f"the link to host {peer!r}", statistics)
        self._service = ServiceTime(is_reviewed=False)
        self._size_bytes, self._measured_at = 0, 0.0
        self.wait_s = 0.0
        """How long a message could expect to wait at the last `measure`."""

    def measure(self, now: float) -> int:
        """Return the size of the backlog. Call this before and after adding to it."""
        size_bytes = self._queued_bytes()
        if self._size_bytes and size_bytes:  # otherwise the link has been idle for a while
            self._service.observe(self._measured_at, now, max(0, self._size_bytes - size_bytes))
        self._size_bytes, self._measured_at = size_bytes, now
        self.wait_s = size_bytes * self._service.unit_s(now)
        return size_bytes

    def admit(self, method: str, size_bytes: int, deadline: float, now: float) -> Overloaded | None:
        """Return the error for a call that would miss its deadline, or None."""
        self.measure(now)
        cost_s = size_bytes * self._service.unit_s(now)
        if size_bytes > SMALL_BYTES and deadline < math.inf:
            cost_s += (deadline - now) * LINK_MARGIN_RATIO
        flow = flow_by_size(method, size_bytes)
        return self._admission.check(now, flow, self.wait_s, cost_s, deadline)
