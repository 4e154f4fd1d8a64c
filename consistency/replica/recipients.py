"""Splits this host's log records by recipient, for clusters in which not every host owns every key.

A record is decoded once, however many peers there are, and its parts are kept until they are sent.
"""

from collections.abc import Callable, Collection
from typing import NamedTuple

from quorate.consistency.replica import batches
from quorate.core.errors import CorruptStorage

ROUTES_BYTES_MAX = 8 << 20
"""The memory for split records. A record that does not fit is split again for each peer."""
ROUTE_BYTES = 500
"""The estimated memory of one route without its bodies."""

Destinations = Callable[[batches.Update], Collection[str]]
"""Returns the hosts that an update goes to."""


class Route(NamedTuple):
    """One record, split by recipient."""

    bodies: dict[str, bytes]
    """The encoded updates for each host that has any."""
    stamp_max: int


class Routes:
    """The routes of recent records, by log position, for one assignment of keys to hosts."""

    def __init__(self, host_id: str, destinations: Destinations) -> None:
        self._host_id = host_id
        self.destinations = destinations
        self.kept: dict[int, Route] = {}
        self._size_bytes = 0

    def add(self, position: int, body: bytes) -> Route:
        """Split a record, and keep the result if there is room."""
        batch = _batch(position, body)
        rows: dict[str, list[batches.Update]] = {}
        for update in batch.updates:
            for host in self.destinations(update):
                rows.setdefault(host, []).append(update)
        rows.pop(self._host_id, None)
        bodies = {host: _restricted(body, batch, own) for host, own in rows.items()}
        route = Route(bodies, batch.stamp_max)
        size_bytes = ROUTE_BYTES + sum(map(len, bodies.values()))
        if self._size_bytes + size_bytes > ROUTES_BYTES_MAX:
            self._drop_older_half()
        if self._size_bytes + size_bytes <= ROUTES_BYTES_MAX:
            self.kept[position] = route
            self._size_bytes += size_bytes
        return route

    def _drop_older_half(self) -> None:
        for position in list(self.kept)[: (len(self.kept) + 1) // 2]:
            self._size_bytes -= ROUTE_BYTES + sum(map(len, self.kept.pop(position).bodies.values()))

    def clear(self) -> None:
        """Forget all routes."""
        self.kept.clear()
        self._size_bytes = 0

    def body_for(self, host: str, position: int, body: bytes) -> bytes:
        """Return a record's `body` without the updates that do not go to `host`."""
        batch = _batch(position, body)
        rows = [update for update in batch.updates if host in self.destinations(update)]
        return _restricted(body, batch, rows)


def _batch(position: int, body: bytes) -> batches.Batch:
    batch = batches.decode_record(body)
    if not isinstance(batch, batches.Batch):
        raise CorruptStorage(f"own log record {position} is not a batch")
    return batch


def _restricted(body: bytes, batch: batches.Batch, rows: list[batches.Update]) -> bytes:
    if len(rows) == len(batch.updates):
        return body
    return batches.encode_batch(batch._replace(updates=rows))
