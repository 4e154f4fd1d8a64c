"""An in-memory index of one consumer group's rows, so that a round reads only what it changes.

The index is loaded once, a page at a time, and then follows the applied entries. It also holds the
group's *line*: the processes that have idle members, in the order in which they began to wait.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from heapq import heappop, heappush, merge
from itertools import takewhile
from operator import itemgetter
from typing import Any, Final

from quorate.core.group.group import Group
from quorate.core.values import codec
from quorate.hosts.agents.model.durable_message import DEAD_OVERHEAD_BYTES
from quorate.hosts.topics import attempts, rows
from quorate.hosts.topics.attempts import Claim

KINDS: Final = (rows.CLAIM, rows.DEAD, rows.IDLE)
PAGE_ROWS: Final = 500
DUE_CLAIMS: Final = 2000
"""The number of retries that become ready in one round."""


class GroupIndex:
    """The claims, dead letters and line of the consumer group with the key `group_id`."""

    def __init__(self, group: Group, group_id: str) -> None:
        self._group = group
        self._id = group_id
        self._unread = list(KINDS)
        self._start = ""
        self.claims: dict[int, Claim] = {}
        self.stored: dict[int, list[Any]] = {}
        """The claims as their rows have them: other releases write other fields."""
        self.by_lease: dict[int, set[int]] = {}
        self.lost: dict[int, None] = {}
        """The leases in `by_lease` that have ended."""
        self._delayed: list[tuple[int, int]] = []
        """A heap of (due time, position). An item is outdated if its claim has changed."""
        self._ready: tuple[list[int], list[int]] = ([], [])
        """The sorted positions of the free claims that are due: others, and suspects."""
        self.dead: dict[int, int] = {}
        """Position -> the bytes that the dead letter counts."""
        self.dead_at_ms: dict[int, int] = {}
        self.dead_bytes = 0
        self.line: dict[int, int] = {}
        """Lease -> the revision at which its process joined the line, in that order."""
        self.departed: set[int] = set()
        """The leases that have ended and still have a row in the line."""
        self.stalled: tuple[object, float] | None = None
        """The head of the line that has left a message waiting, and since when."""

    @property
    def is_complete(self) -> bool:
        return not self._unread

    def read_page(self) -> None:
        """Load about `PAGE_ROWS` more rows."""
        while self._unread:
            prefix = rows.key_of(kind := self._unread[0], self._id, "")
            page = self._group.machine.kv_range(
                prefix=prefix, start=self._start, ns=rows.NAMESPACE, limit=PAGE_ROWS
            )
            for record in page:
                number = int(record.key.removeprefix(prefix), 16)
                self.on_row(kind, number, record.value, record.mod_revision)
            if len(page) == PAGE_ROWS:
                self._start = page[-1].key + "\0"
                return
            self._unread = self._unread[1:]
            self._start = ""
        self.line = dict(sorted(self.line.items(), key=itemgetter(1)))

    # --- events -----------------------------------------------------------------------------------

    def on_row(self, kind: str, number: int, value: bytes | None, revision: int) -> None:
        """Record a row that was written or deleted. `number` is the last part of its key."""
        if kind == rows.CLAIM:
            self._remove_claim(number)
            if value is not None:
                self._add_claim(codec.loads(value))
        elif kind == rows.DEAD:
            self.dead_bytes -= self.dead.pop(number, 0)
            self.dead_at_ms.pop(number, None)
            if value is not None:
                entry = codec.loads(value)  # a `dead_letters.Entry`
                self.dead_at_ms[number] = entry[4]
                self.dead[number] = DEAD_OVERHEAD_BYTES + len(value) + sum(entry[5:6])
                self.dead_bytes += self.dead[number]
        else:
            self.line.pop(number, None)
            self.departed.discard(number)
            if value is not None and self._group.machine.lease(number) is None:
                self.departed.add(number)
            elif value is not None:
                self.line[number] = revision

    def on_lease_gone(self, lease: int) -> bool:
        """Record the end of a lease, and return whether it concerns this group."""
        if lease in self.by_lease:
            self.lost[lease] = None
        if self.line.pop(lease, None) is not None:
            self.departed.add(lease)
        return lease in self.lost or lease in self.departed

    def _add_claim(self, stored: list[Any]) -> None:
        claim = attempts.read_claim(stored)
        self.claims[claim.position] = claim
        self.stored[claim.position] = stored
        if not claim.lease:
            heappush(self._delayed, (claim.due_ms, claim.position))
            return
        if claim.lease not in self.by_lease and self._group.machine.lease(claim.lease) is None:
            self.lost[claim.lease] = None
        self.by_lease.setdefault(claim.lease, set()).add(claim.position)

    def _remove_claim(self, position: int) -> None:
        claim = self.claims.pop(position, None)
        if claim is None:
            return
        del self.stored[position]
        if claim.lease:
            self.by_lease[claim.lease].remove(position)
            if not self.by_lease[claim.lease]:
                del self.by_lease[claim.lease]
                self.lost.pop(claim.lease, None)
        elif self._is_ready(claim):
            ready = self._ready[claim.is_suspect]
            del ready[bisect_left(ready, position)]
        if not self.claims:
            self._delayed.clear()

    def _is_ready(self, claim: Claim) -> bool:
        ready = self._ready[claim.is_suspect]
        at = bisect_left(ready, claim.position)
        return at < len(ready) and ready[at] == claim.position

    # --- reading ----------------------------------------------------------------------------------

    def advance(self, now_ms: int) -> int | None:
        """Make the free claims that are due ready, and return when the next one is due."""
        for _ in range(DUE_CLAIMS):
            if not self._delayed:
                break
            due_ms, position = self._delayed[0]
            claim = self.claims.get(position)
            if claim and not claim.lease and claim.due_ms == due_ms and not self._is_ready(claim):
                if due_ms > now_ms:
                    break
                insort(self._ready[claim.is_suspect], position)
            heappop(self._delayed)
        return self._delayed[0][0] if self._delayed else None

    @property
    def has_ready_suspects(self) -> bool:
        return bool(self._ready[True])

    def available(self, *, suspects: bool) -> Iterator[Claim]:
        """Yield the claims whose lease has ended, and then the ready ones in topic order."""
        for lease in self.lost:
            yield from map(self.claims.__getitem__, sorted(self.by_lease[lease]))
        ready = merge(*self._ready) if suspects else self._ready[False]
        yield from map(self.claims.__getitem__, ready)

    def ahead_of(self, lease: int) -> list[int]:
        """Return the leases that are before this one in the line, or all if it is not in it."""
        return list(takewhile(lambda other: other != lease, self.line))
