"""Applies the admission rule to the calls and replies that wait for a client's connection."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.core.admission import Admission, LineStatistics, ServiceTime, flow_by_size
from quorate.core.errors import Overloaded
from quorate.core.wire.limits import SOCKET_BYTES
from quorate.hosts.client.frames import Request
from quorate.hosts.client.pending_call import PendingCall

CALL_WORK_BYTES: Final = 256
"""What a call costs apart from its size, for estimating waits."""


def work_of(exchange: PendingCall) -> int:
    """Return what a call adds to the backlog, in bytes."""
    return exchange.size_bytes + CALL_WORK_BYTES


class SendBacklog:
    """The calls of one client that have not been sent. They leave in the order of their arrival."""

    def __init__(self) -> None:
        self.statistics = LineStatistics()
        self.size_bytes = 0
        self._admission = Admission("the connection of this client", self.statistics)
        self._service = ServiceTime()

    def admit(self, exchange: PendingCall, size_bytes: int, now: float) -> Overloaded | None:
        """Return the error for a call that would not be sent by its deadline, or None.

        Args:
            exchange: The call, which is not queued yet.
            size_bytes: The size of its encoded arguments.
            now: The event loop's time.
        """
        unit_s, flow = self._service.unit_s(now), flow_by_size(exchange.name, size_bytes)
        wait_s, cost_s = self.size_bytes * unit_s, size_bytes * unit_s
        return self._admission.check(now, flow, wait_s, cost_s, exchange.until)

    def on_sent(
        self, sent: PendingCall, began: float, now: float, waiting: Iterable[PendingCall]
    ) -> None:
        """Record how long a call took to send, and fail the waiting calls that would be late.

        Args:
            sent: The call that was just sent.
            began: The event loop's time when sending began.
            now: The event loop's time.
            waiting: The unsent calls, in the order in which they will be sent.
        """
        self._service.observe(began, now, work_of(sent))
        if (unit_s := self._service.unit_s(now)) and now >= self._admission.review_at:
            line = (
                (call, flow_by_size(call.name, call.size_bytes), work_of(call) * unit_s, call.until)
                for call in waiting
            )
            for exchange, refusal in self._admission.review(now, line, is_proven=True):
                exchange.fail(refusal)


class ReplyBacklog:
    """Refuses the calls of one client whose large replies would not reach it in time.

    A call is refused before it starts, because a write cannot be refused once it has a reply.

    Args:
        statistics: Where refusals and waits are counted.
    """

    def __init__(self, statistics: LineStatistics) -> None:
        self._large_bytes: dict[str, int] = {}
        """The size of the last large reply by call name, since the backlog began."""
        self._admission = Admission("the connection to this client", statistics)
        self._service = ServiceTime(is_reviewed=False)

    def on_large_reply(self, name: str, size_bytes: int) -> None:
        """Record that a call with this name has had a large reply."""
        self._large_bytes[name] = size_bytes

    def on_sent(self, began: float, now: float, size_bytes: int, *, is_last: bool) -> None:
        """Record how long a frame took to send, and whether it was the last one waiting."""
        if is_last:
            self._large_bytes.clear()
        else:
            self._service.observe(began, now, size_bytes)

    def admit(self, request: Request, unsent_bytes: int, now: float) -> Overloaded | None:
        """Return the error for a call whose reply would be late behind `unsent_bytes`, or None."""
        if request.name not in self._large_bytes:  # such as a lease renewal, which adds no load
            return None
        unit_s, deadline = self._service.unit_s(now), now + request.amount / 1000
        cost_s = (self._large_bytes[request.name] + SOCKET_BYTES) * unit_s
        return self._admission.check(now, request.name, unsent_bytes * unit_s, cost_s, deadline)
