"""The event history that watches read. Each row holds whole entries, and recent rows are cached.

A reader gets every event from the requested revision in order, or `Compacted`. The events of one
revision are never split. The oldest rows are deleted when the history exceeds its limit in
revisions or in bytes. Hosts of different releases keep different amounts, so retention is not part
of the digest. Stamped records and topic messages are omitted, because nobody can watch them.

Row boundaries depend only on the entries. The last row grows in memory, is written by `save`, and
is reloaded after a restart.
"""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Set
from contextlib import suppress
from itertools import chain, pairwise
from typing import Any, Final

from quorate.core.errors import Compacted, CorruptStorage
from quorate.core.machine.kv import HEADER_BYTES, stored_key
from quorate.core.machine.limits import (
    EVENTS_KEEP_BYTES,
    EVENTS_LUMP_REVISIONS,
    EVENTS_PAGE_BYTES,
    EVENTS_RING_BYTES,
    EVENTS_RING_EVENTS,
    EVENTS_ROW_BYTES,
    EVENTS_TRIM_BYTES,
)
from quorate.core.machine.records import Event
from quorate.core.machine.store import EVENTS, KV, META, Store
from quorate.core.machine.write_batch import EVENT_FIELDS, STEPS, TOPICS
from quorate.core.values import codec

GAPS_KEY: Final = b"gaps"
LIMIT_NAMESPACE: Final = "quorate.history"
LIMIT_KEY: Final = "bytes_max"
"""The key in which an operator's limit is stored, so that it is the same on all hosts."""
PAGE_ROWS: Final = 4
"""The number of rows in one scan. A row can hold several megabytes."""


class EventLog:
    """The stored events.

    `oldest_revision` is the first revision that can be read, and `floor` is the first revision of
    the oldest row. `closed_bytes` is the size of all rows from there, except the open one. Rows
    before `floor` only wait to be deleted.
    """

    __slots__ = (
        "_keep_revisions",
        "_open",
        "_open_records",
        "_ring",
        "_ring_bytes",
        "_ring_events",
        "_ring_firsts",
        "_ring_sizes",
        "_room_bytes",
        "_store",
        "_trimmed_to",
        "closed_bytes",
        "floor",
        "gaps",
        "is_trimming",
        "oldest_revision",
        "open_bytes",
        "revision",
    )

    def __init__(
        self, store: Store, revision: int, keep_revisions: int, meta: Mapping[str, Any]
    ) -> None:
        self._store = store
        self._room_bytes = math.inf
        self._keep_revisions = keep_revisions
        self.revision = revision
        self.oldest_revision: int = meta.get("events_oldest", 1)
        self.floor: int = meta.get("events_floor", 0)
        self.closed_bytes: int = meta.get("events_bytes", 0)
        self.is_trimming: bool = meta.get("events_trimming", False)
        """Whether there may be rows to delete. Each entry deletes some."""
        self._trimmed_to = 0
        """No row begins before this revision. Scans skip the unflushed deletions there."""
        gaps = store.get(META, GAPS_KEY)
        self.gaps: list[list[int]] = [] if gaps is None else codec.loads(gaps)
        """For each restore or recovery, oldest first: [last trusted revision, next revision]."""
        self._ring: list[list[Any]] = []
        self._ring_firsts: list[int] = []
        self._ring_sizes: list[int] = []
        self._ring_events = 0
        self._ring_bytes = 0
        self._open: list[Any] = []
        """The open row's events. The next two attributes are their encodings and total size."""
        self._open_records: list[bytes] = []
        self.open_bytes: int = meta.get("events_open_bytes", 0)
        if self.open_bytes:
            try:
                self._open_records = [store.scan(EVENTS, reverse=True, limit=1)[0][1]]
                self._open = codec.loads(self._open_records[0])
            except CorruptStorage:  # watchers get `Compacted`, and the keys can still be served
                self.open_bytes = 0
                self.oldest_revision = revision + 1
        if "events_bytes" not in meta:
            self._measure()

    def _measure(self) -> None:
        """Count the rows that an earlier release has left, newest first and up to the limit."""
        first, room_bytes = self._open_revision, self.bytes_max
        while rows := self._store.scan(EVENTS, b"", first.to_bytes(8), reverse=True, limit=1):
            key, data = rows[0]
            if self.closed_bytes + len(data) > room_bytes:
                self.floor, self.is_trimming = first, True
                self.oldest_revision = max(self.oldest_revision, first)
                return
            self.closed_bytes += len(data)
            self.floor = first = int.from_bytes(key)

    @property
    def _open_revision(self) -> int:
        """The revision at which the open row begins, or will begin."""
        return self._open[0] if self._open else self.revision + 1

    @property
    def bytes_max(self) -> int:
        """The limit for the size of the history."""
        row = self._store.get(KV, stored_key(LIMIT_NAMESPACE, LIMIT_KEY))
        with suppress(codec.Malformed):  # no value may stop the state machine
            if row is not None and type(limit := codec.loads(row[HEADER_BYTES:])) is int:
                return limit
        return EVENTS_KEEP_BYTES

    def fit(self, room_bytes: float) -> None:
        """Keep at most what this host's disk can spare, from the next entry on."""
        self._room_bytes = room_bytes
        self.is_trimming |= self.closed_bytes > room_bytes

    def meta(self) -> dict[str, Any]:
        """Return the fields that the constructor reads."""
        return {
            "events_oldest": self.oldest_revision,
            "events_floor": self.floor,
            "events_open_bytes": self.open_bytes,
            "events_bytes": self.closed_bytes,
            "events_trimming": self.is_trimming,
        }

    def append(self, events: list[Any], record: bytes, revision: int, stamped: Set[int]) -> None:
        """Add the flattened events of an entry that ended at `revision`.

        `record` is their encoding, and `stamped` has the revisions whose puts may be omitted.
        """
        namespaces = events[2::EVENT_FIELDS]
        if stamped or TOPICS in namespaces:
            events = _watchable(events, stamped)
            record = codec.dumps(events) if events else b""
        if LIMIT_NAMESPACE in namespaces:
            self.is_trimming = True
        if events:
            self._open += events
            self._open_records.append(record)
            self.open_bytes += len(record)
        if self.open_bytes >= EVENTS_ROW_BYTES:
            self._close_row()
        self.advance(revision, len(record))

    def advance(self, revision: int, added_bytes: int = 0) -> None:
        """End an entry at `revision`, which job commands raise without any event."""
        lump_before = self.revision // EVENTS_LUMP_REVISIONS
        self.revision = revision
        if revision // EVENTS_LUMP_REVISIONS != lump_before:
            self._forget_old()
        if self.is_trimming:
            try:
                self._trim(EVENTS_TRIM_BYTES + added_bytes)
            except CorruptStorage:  # no result depends on retention, so the entry still applies
                self.is_trimming = False

    def skip(self, trusted: int, revision: int) -> None:
        """Continue at `revision`; a former group may have used those after `trusted`."""
        self.gaps.append([trusted, revision])
        self._store.put(META, GAPS_KEY, codec.dumps(self.gaps))
        self.revision = revision

    def save(self) -> None:
        """Write the open row. Called before each flush of the store."""
        if len(self._open_records) > 1:
            self._open_records = [codec.joined_lists(self._open_records, len(self._open))]
        if self._open:
            self._store.put(EVENTS, self._open[0].to_bytes(8), self._open_records[0])

    def _close_row(self) -> None:
        self.save()
        self.closed_bytes += len(self._open_records[0])
        self.is_trimming |= self.closed_bytes > self.bytes_max
        self._ring.append(self._open)
        self._ring_firsts.append(self._open[0])
        self._ring_sizes.append(self.open_bytes)
        self._ring_events += len(self._open) // EVENT_FIELDS
        self._ring_bytes += self.open_bytes
        self._open, self._open_records, self.open_bytes = [], [], 0
        if self._ring_events > 2 * EVENTS_RING_EVENTS or self._ring_bytes > 2 * EVENTS_RING_BYTES:
            self._trim_ring()

    def _trim_ring(self) -> None:
        drop = 0
        while drop < len(self._ring) - 1 and (
            self._ring_events > EVENTS_RING_EVENTS or self._ring_bytes > EVENTS_RING_BYTES
        ):
            self._ring_events -= len(self._ring[drop]) // EVENT_FIELDS
            self._ring_bytes -= self._ring_sizes[drop]
            drop += 1
        for ring in (self._ring, self._ring_firsts, self._ring_sizes):
            del ring[:drop]

    def _forget_old(self) -> None:
        lump_start = self.revision // EVENTS_LUMP_REVISIONS * EVENTS_LUMP_REVISIONS
        oldest = lump_start - self._keep_revisions
        for trusted, following in reversed(self.gaps):  # skipped revisions take no room
            if oldest < following:
                oldest -= following - trusted
        if oldest > self.oldest_revision:
            self.oldest_revision, self.is_trimming = oldest, True

    def _trim(self, work_bytes: int) -> None:
        """Delete the oldest rows that exceed a limit. The next entry continues a large excess."""
        bytes_max, deleted_bytes = min(self.bytes_max, self._room_bytes), 0
        for first, size_bytes, following in self._closed_rows():
            if first >= self.floor:
                if self.closed_bytes <= bytes_max and following > self.oldest_revision:
                    break
                self.closed_bytes -= size_bytes
                self.floor = following
                self.oldest_revision = max(self.oldest_revision, following)
            self._store.delete(EVENTS, first.to_bytes(8))
            self._trimmed_to = following
            deleted_bytes += size_bytes
            if deleted_bytes >= work_bytes:
                return
        self.is_trimming = False

    def _closed_rows(self) -> Iterator[tuple[int, int, int]]:
        """Yield each closed row's first revision, its size, and the next row's first revision."""
        rows = ((int.from_bytes(key), len(data)) for key, data in self._rows(self._trimmed_to))
        open_row = (self._open_revision, 0)
        for (first, size_bytes), (following, _) in pairwise(chain(rows, [open_row])):
            yield first, size_bytes, following

    def _rows(self, first: int) -> Iterator[tuple[bytes, bytes]]:
        """Yield the closed rows that begin at revision `first` or later."""
        start, stop = first.to_bytes(8), self._open_revision.to_bytes(8)
        while rows := self._store.scan(EVENTS, start, stop, limit=PAGE_ROWS):
            yield from rows
            start = rows[-1][0] + b"\0"

    # --- reads ------------------------------------------------------------------------------------

    def read(self, from_revision: int, limit: int) -> tuple[list[Event], int]:
        """Return about `limit` events from `from_revision`, and the revision to continue from.

        Revisions are never split. Raises `Compacted` if some of the events have been deleted.
        """
        if from_revision < self.oldest_revision and not (
            from_revision == 0 and self.oldest_revision == 1
        ):
            text = (
                f"the history from revision {from_revision} has been compacted, and the oldest is "
                f"{self.oldest_revision}: read the current state and watch from its revision"
            )
            if any(trusted + 1 == self.oldest_revision for trusted, _ in self.gaps):
                text += (
                    ". The cluster was restored from a backup without the history: to keep it, "
                    "back up with history=True (--history)"
                )
            raise Compacted(text, self.oldest_revision)
        if from_revision > self.revision:
            return [], from_revision
        page: list[Event] = []
        size_bytes = 0
        for event in _events(self._records_from(from_revision), from_revision):
            full = len(page) >= limit or size_bytes >= EVENTS_PAGE_BYTES
            if full and event.revision != page[-1].revision:
                return page, page[-1].revision + 1
            page.append(event)
            size_bytes += len(event.value or b"")
        return page, self.revision + 1

    def check_cursor(self, cursor: int) -> None:
        """Raise `Compacted` if the reader at `cursor` saw changes that a restore has undone."""
        for trusted, following in self.gaps:
            if trusted + 1 < cursor <= following:
                raise Compacted(
                    f"revision {cursor} is from before the cluster was restored or recovered, and "
                    f"changes after revision {trusted} may be lost: read the current state and "
                    "watch from there",
                    following + 1,
                )

    def _records_from(self, revision: int) -> Iterator[list[Any]]:
        """Yield the flattened rows that contain `revision` and all later ones."""
        if not self._open or revision < self._open[0]:
            yield from self._closed_from(revision)
        yield self._open

    def _closed_from(self, revision: int) -> Iterator[list[Any]]:
        firsts = self._ring_firsts
        if firsts and revision >= firsts[0]:
            yield from self._ring[bisect_right(firsts, revision) - 1 :]
            return
        before = self._store.scan(EVENTS, b"", (revision + 1).to_bytes(8), reverse=True, limit=1)
        first = int.from_bytes(before[0][0]) if before else revision
        for _, data in self._rows(first):
            yield codec.loads(data)

    def statistics(self) -> dict[str, object]:
        return {
            "events_oldest_revision": self.oldest_revision,
            "events_bytes": self.closed_bytes + self.open_bytes,
            "events_bytes_max": self.bytes_max,
            "events_in_memory": self._ring_events + len(self._open) // EVENT_FIELDS,
            "events_in_memory_bytes": self._ring_bytes + self.open_bytes,
        }


def _watchable(events: list[Any], stamped: Set[int]) -> list[Any]:
    """Return the flattened events that have readers. Runs count their steps in the history."""
    watchable: list[Any] = []
    is_all_puts = {*events[1::EVENT_FIELDS]} == {"kv.put"} and STEPS not in events[2::EVENT_FIELDS]
    if is_all_puts and stamped >= {*events[::EVENT_FIELDS]}:  # a batch of store writes
        return watchable
    for at in range(0, len(events), EVENT_FIELDS):
        revision, kind, ns = events[at : at + 3]
        is_stamped = revision in stamped and kind == "kv.put"
        if ns == STEPS or not (is_stamped or ns == TOPICS):
            watchable += events[at : at + EVENT_FIELDS]
    return watchable


def _events(records: Iterable[list[Any]], first: int) -> Iterator[Event]:
    for flat in records:
        places = range(0, len(flat), EVENT_FIELDS)
        for at in places[bisect_left(places, first, key=flat.__getitem__) :]:
            yield Event(*flat[at : at + EVENT_FIELDS])
