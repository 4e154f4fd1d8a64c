"""Tracks the admin API's connections, and chooses one to evict at the connection limit.

A new connection evicts, in order of preference: a connection that has sent no request for
`SILENT_S` since it opened; an idle unauthenticated one; an idle authenticated one; a recent one
that has sent no request yet. A connection with a running request is never evicted.
"""

from collections.abc import Callable, Hashable
from typing import Final, Protocol

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import Overloaded

SILENT_S: Final = 1.0
"""A legitimate client sends a request within this time."""
WATCHES_RATIO: Final = 0.75
"""The share of connections that watches may hold, so that other requests still get through."""
TARGET_RATIO, OPERATION_RATIO = 0.8, 0.9
"""The shares of busy connections above which a target, or an operation, can be refused."""
MANY_RATIO: Final = 0.1
"""A target or an operation is refused only if it holds more than this share of connections."""

Line = dict["ClientConnection", None]
"""Connections, in the order in which they entered a state."""


class ClientConnection(Protocol):
    """A connection."""

    came_at_s: float

    @property
    def sending(self) -> bool:
        """Whether a response is still being sent."""
        ...

    def close(self) -> None:
        """Close the connection immediately."""
        ...


class ClientConnections:
    """The open connections, limited to `connections_max`."""

    def __init__(self, connections_max: int, now_s: Callable[[], float]) -> None:
        self.connections_max = connections_max
        self.now_s = now_s
        self._silent: Line = {}
        self._strangers: Line = {}
        """Idle connections whose last request was not authenticated."""
        self._known: Line = {}
        """Idle connections whose last request was authenticated."""
        self._busy: Line = {}
        self._writes: dict[Hashable, int] = {}
        """The running write requests, by operation and by (operation, target)."""
        self._closed = self._turned_away = self._refused = 0
        self.is_closing = False
        """The host is stopping: each connection ends after its current request."""

    @property
    def watches_max(self) -> int:
        """The maximum number of connections that may be watches."""
        return max(1, int(self.connections_max * WATCHES_RATIO))

    def __len__(self) -> int:
        return sum(map(len, self._lines))

    @property
    def is_idle(self) -> bool:
        """Whether no request is being handled and no response is being sent."""
        return not self._busy and not any(one.sending for line in self._lines for one in line)

    @property
    def _lines(self) -> tuple[Line, ...]:
        return self._silent, self._strangers, self._known, self._busy

    # --- Opening and closing ----------------------------------------------------------------------

    def make_room(self) -> bool:
        """Return whether another connection may be accepted, evicting one if necessary."""
        if len(self) < self.connections_max:
            return True
        last = self._least_missed()
        if last is None:
            self._turned_away += 1
            return False
        self._closed += 1
        self.leave(last)
        last.close()
        return True

    def _least_missed(self) -> ClientConnection | None:
        silent = next(iter(self._silent), None)
        if silent is not None and self.now_s() - silent.came_at_s >= SILENT_S:
            return silent
        if self._strangers:
            return next(iter(self._strangers))
        return next((one for one in self._known if not one.sending), silent)

    def enter(self, client_connection: ClientConnection) -> None:
        self._silent[client_connection] = None

    def leave(self, client_connection: ClientConnection) -> None:
        """Forget a closed or closing connection. This is idempotent."""
        for line in self._lines:
            line.pop(client_connection, None)

    # --- Requests ---------------------------------------------------------------------------------

    def begin(self, client_connection: ClientConnection) -> None:
        """Mark the connection as handling a request."""
        self.leave(client_connection)
        self._busy[client_connection] = None

    def end(self, client_connection: ClientConnection, *, known: bool) -> None:
        """Mark the connection as idle. `known` is whether its request was authenticated."""
        if client_connection in self._busy:  # It is still open.
            del self._busy[client_connection]
            (self._known if known else self._strangers)[client_connection] = None

    def begin_write(self, operation: str, target: Hashable) -> None:
        """Count a write request until `end_write`.

        At the limit a caller gets no response at all, so the writes that fill the connections are
        refused earlier. That leaves room for refusals, probes, lease renewals and other targets.

        Args:
            operation: The name of the operation.
            target: Identifies what the request writes to, such as an agent or a store.

        Raises:
            Overloaded: Most connections are busy, and many of them serve this operation or target.
        """
        writes, limit = self._writes, self.connections_max
        for flow, ratio in (((operation, target), TARGET_RATIO), (operation, OPERATION_RATIO)):
            is_crowded = len(self._busy) - 1 >= ratio * limit
            if is_crowded and writes.get(flow, 0) > MANY_RATIO * limit:
                self._refused += 1
                raise Overloaded(
                    f"{writes[flow]} such requests are already waiting on this host "
                    f"(admin_connections_max is {limit}); retry later",
                    retry_after=FULL_RETRY_AFTER_S,
                )
        for flow in ((operation, target), operation):
            writes[flow] = writes.get(flow, 0) + 1

    def end_write(self, operation: str, target: Hashable) -> None:
        """Stop counting a write request."""
        for flow in ((operation, target), operation):
            if others := self._writes.pop(flow) - 1:
                self._writes[flow] = others

    def statistics(self) -> dict[str, int]:
        return {
            "connections": len(self),
            "connections_max": self.connections_max,
            "connections_closed_for_others_total": self._closed,
            "connections_turned_away_total": self._turned_away,
            "writes_overloaded_total": self._refused,
        }
