"""The accounting of a rate limit.

A slice is a share of the limit, stored as a row `[size, ttl_s, deadline]` whose size never grows.
It may be spent once it fits together with all rows created before it. It is open for a short time,
measured from before it was written, and counts for a whole period longer, unless its owner removes
it a period after its last use. Among the slices spent in any one period, the newest has therefore
counted all the others. A row with `ttl_s` 0 is a position in the queue, and counts like a slice.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from quorate.core.coordination.guard_and_barrier_rows import Row
from quorate.core.coordination.lease_validity import DRIFT_RATIO

PARTS: Final = 1_000_000
"""Sizes are whole millionths, so that sums are exact."""
SLICES: Final = 20
"""A slice is open for this fraction of the period, and reserves up to this fraction of the
amount.
"""
TRIPS_PER_SLICE: Final = 8
OPEN_MIN_S: Final = 0.1
LAG_MAX_S: Final = 1.0
"""Added to a slice's deadline, because a follower's cluster time lags behind the leader's."""


def open_s(per_s: float, trip_s: float) -> float:
    """Return how long a slice may be spent. `trip_s` is how long it took to get the last one."""
    return max(OPEN_MIN_S, per_s / SLICES) + 2 * trip_s


def ttl_s(per_s: float, open_for_s: float) -> float:
    """Return how long a slice counts against the limit, allowing for clock drift."""
    return (per_s + open_for_s) * (1 + DRIFT_RATIO)


def wish(amount: int, first: int, waiting: int, spent: int, trip_ratio: float = 0.0) -> int:
    """Return the size to request: the amount `waiting`, or twice the amount recently `spent`.

    `trip_ratio` is the part of the period that it takes to get a slice. A process gets one slice at
    a time, so each must last for several such trips.
    """
    size_max = max(amount // SLICES, int(amount * min(1.0, TRIPS_PER_SLICE * trip_ratio)))
    return max(first, min(max(waiting, 2 * spent), size_max))


class Ledger:
    """The slices that count against the limit, as one process knows them.

    A new leader restarts all leases, so a slice also ends at its deadline, or once this process has
    seen it for its whole lifetime.
    """

    def __init__(self) -> None:
        self._rows: dict[str, Row] = {}
        self._ends: dict[int, float] = {}
        self.next_end = inf
        self.overdue: list[int] = []
        """The leases of the slices that are past their deadline."""

    def on_read(self, rows: dict[str, Row], now: float, local: Callable[[int], float]) -> None:
        """Take the rows as they are now. `local` converts a deadline to the clock of `now`."""
        seen, self._ends, self.overdue = self._ends, {}, []
        ends = self._ends
        for row in rows.values():
            deadline = local(row.fields[2]) if len(row.fields) > 2 else inf
            ends[row.lease] = min(deadline, seen.get(row.lease, now + (row.fields[1] or inf)))
            if deadline <= now:
                self.overdue.append(row.lease)
        self._rows = {part: row for part, row in rows.items() if ends[row.lease] > now}
        self.next_end = min((end for end in ends.values() if end > now), default=inf)

    def end_early(self, lease: int, at: float) -> None:
        """Stop counting one of this process's own slices at an earlier time."""
        self._ends[lease] = min(at, self._ends.get(lease, inf))

    def has(self, part: str) -> bool:
        return part in self._rows

    def ahead(self, part: str) -> int:
        """Return the total size of the rows older than this one, or of all if it is missing."""
        created = self._rows[part].created if part in self._rows else inf
        return sum(row.fields[0] for row in self._rows.values() if row.created < created)

    def free_at(self, amount: int, size: int, own_place: str) -> float:
        """Return when enough slices have ended for `size` to fit, if no other caller takes any.

        A position in the queue has no end yet. If those are in the way, this is the last slice's
        end.
        """
        rows = [row for part, row in self._rows.items() if part != own_place]
        room, at = amount - sum(row.fields[0] for row in rows), -inf
        for end, held in sorted((self._ends[row.lease], row.fields[0]) for row in rows):
            if room >= size or end == inf:
                break
            room, at = room + held, end
        return at
