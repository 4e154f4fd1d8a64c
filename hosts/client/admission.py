"""Applies the admission rule to the calls and replies that wait for a client's connection."""

from quorate.core.calls.admission import LineStatistics, Ticket
from quorate.core.calls.link_admission import LinkAdmission, LinkSpeed, flow_by_size
from quorate.core.errors import Overloaded
from quorate.core.wire.limits import SOCKET_BYTES
from quorate.hosts.client.frames import Request
from quorate.hosts.client.pending_call import PendingCall


def ticket_of(call: PendingCall) -> Ticket:
    """Return the ticket of a call that waits to be sent."""
    return Ticket(flow_by_size(call.name, call.size_bytes), call.made_at, call.until)


class ReplyBacklog:
    """Refuses the calls of one client whose large replies would not reach it in time.

    A call is refused before it starts, because a write cannot be refused once it has a reply.

    Args:
        statistics: Where refusals and waits are counted.
    """

    def __init__(self, statistics: LineStatistics) -> None:
        self._large_bytes: dict[str, int] = {}
        """The size of the last large reply by call name, since the backlog began."""
        self._admission = LinkAdmission("the connection to this client", statistics)
        self._speed = LinkSpeed()

    def on_large_reply(self, name: str, size_bytes: int) -> None:
        """Record that a call with this name has had a large reply."""
        self._large_bytes[name] = size_bytes

    def on_sent(self, began: float, now: float, size_bytes: int, *, is_last: bool) -> None:
        """Record how long a frame took to send, and whether it was the last one waiting."""
        if is_last:
            self._large_bytes.clear()
        else:
            self._speed.observe(began, now, size_bytes)

    def admit(self, request: Request, unsent_bytes: int, now: float) -> Overloaded | None:
        """Return the error for a call whose reply would be late behind `unsent_bytes`, or None."""
        if request.name not in self._large_bytes:  # such as a lease renewal, which adds no load
            return None
        size_bytes = unsent_bytes and unsent_bytes + self._large_bytes[request.name] + SOCKET_BYTES
        needs_s = size_bytes * self._speed.byte_s(now)
        return self._admission.check(now, request.name, needs_s, now + request.amount / 1000)
