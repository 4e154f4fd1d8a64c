"""Applies the admission rule to the calls and replies that wait for a slow link to another host."""

from __future__ import annotations

from collections.abc import Callable

from quorate.core.admission import Admission, LineStatistics, ServiceTime
from quorate.core.errors import Overloaded
from quorate.core.wire.limits import SOCKET_BYTES


class Congestion:
    """The backlog of agent messages on one link. `queued_bytes` returns its size."""

    def __init__(
        self, peer: str, queued_bytes: Callable[[], int], statistics: LineStatistics
    ) -> None:
        self._queued_bytes = queued_bytes
        self._admission = Admission(f"the link to host {peer!r}", statistics)
        self._service = ServiceTime(is_reviewed=False)
        self._size_bytes, self._measured_at = 0, 0.0

    def measure(self, now: float) -> int:
        """Return the size of the backlog. Call this before and after adding to it."""
        size_bytes = self._queued_bytes()
        if self._size_bytes and size_bytes:  # otherwise the link has been idle for a while
            self._service.observe(self._measured_at, now, max(0, self._size_bytes - size_bytes))
        self._size_bytes, self._measured_at = size_bytes, now
        return size_bytes

    def admit(self, method: str, size_bytes: int, deadline: float, now: float) -> Overloaded | None:
        """Return the error for a call that would miss its deadline, or None."""
        queued_bytes, unit_s = self.measure(now), self._service.unit_s(now)
        backlog_bytes = queued_bytes and queued_bytes + SOCKET_BYTES
        flow = method, size_bytes.bit_length()  # small calls pass while large ones are refused
        return self._admission.check(
            now, flow, backlog_bytes * unit_s, size_bytes * unit_s, deadline
        )
