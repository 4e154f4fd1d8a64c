"""An in-memory index of each topic's messages, built from this host's copy of the Raft group.

The index holds no values, and exists only for topics that are read here. It is loaded once, a page
at a time, and then follows the applied entries. A waiter is woken only by a matching message, and
learns the position up to which nothing matched. Other subjects therefore cost it nothing, and
cannot make it fall behind retention.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Collection, Iterator
from heapq import heappop, heappush
from itertools import compress, count, repeat
from operator import itemgetter
from typing import Final, NamedTuple, Protocol
from weakref import WeakSet

from quorate.core.errors import InvariantBroken
from quorate.core.machine.patterns import Pattern
from quorate.core.structures.dicts import drop_oldest
from quorate.core.structures.tuples import maker
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import BackgroundWork
from quorate.hosts.topics.group_index import GroupIndex
from quorate.hosts.topics.subject_index import SubjectIndex

PAGE_ROWS_MIN: Final = 8
PAGE_ROWS_MAX: Final = 64
PAGE_BYTES: Final = 128 * 1024
PACKED_BYTES: Final = 64
"""Added to the size of a message in a pack, so that it counts about as much as one alone."""
CACHED_PACKS_MAX: Final = 64
CHECK_ENTRIES: Final = 2000
"""The number of entries that are scanned before yielding to the event loop."""
UNUSED_S: Final = 300.0
SWEEP_S: Final = 30.0
"""An empty index, as of a deleted topic, is cheap to load again and goes after only this long."""
_POSITION: Final = itemgetter(0)
_KEY: Final = itemgetter(1)
_SIZE: Final = itemgetter(4)


class Entry(NamedTuple):
    position: int
    key: str
    subject: str
    at_ms: int
    """In cluster time."""
    size_bytes: int
    strand: str
    number: int


_new_entry: Final = maker(Entry)


class LogReader(Protocol):
    """The parts of `Reader` that a log uses."""

    pattern: Pattern
    position: int
    ahead: dict[str, int]


class Waiter:
    """Waits at the end of a log until `wake()` is called, once."""

    def __init__(self, log: Log, pattern: Pattern, wake: Callable[[], object]) -> None:
        self._log = log
        self._pattern = pattern
        self._wake = wake
        self._upto: int | None = None
        log.waiters.add(pattern, self)

    @property
    def upto(self) -> int:
        """The position up to which no message matched."""
        return self._log.last if self._upto is None else self._upto

    def end(self) -> int:
        if self._upto is None:
            self._upto = self._log.last
            self._log.waiters.remove(self._pattern, self)
        return self._upto

    def wake(self) -> None:
        self.end()
        self._wake()


class Log:
    """The index of one topic. `packs` caches decoded rows by key, for all topics."""

    def __init__(self, background: BackgroundWork, topic: str, packs: dict[str, rows.Pack]) -> None:
        self._group = background.group
        self._packs = packs
        self._prefix = rows.key_of(rows.MESSAGE, topic, "")
        self._read_to: str | None = ""
        """The last key that was read, or None once all were read."""
        self._page_rows = PAGE_ROWS_MIN
        self._unsorted: list[list[Entry]] = []
        """A heap of the rows that were read. Keys are not in the order of positions."""
        self.complete = False
        self.entries: list[Entry] = []
        """Those up to `floor` remain only for the consumer groups that have not finished them."""
        self.size_bytes = 0
        self.floor: int = rows.get(self._group.machine, rows.key_of(rows.FLOOR, topic), 0)
        self.waiters: SubjectIndex[Waiter] = SubjectIndex()
        self.busy_readers: WeakSet[LogReader] = WeakSet()
        self.used_at = 0.0
        self._shrunk: dict[str, Collection[int]] = {}
        """The slots that are left in the rows that were dropped since the last `on_floor`."""

    @property
    def last(self) -> int:
        return max(self.entries[-1].position, self.floor) if self.entries else self.floor

    def read_page(self) -> None:
        """Do a bounded part of the loading."""
        if self._read_to is not None:
            self._read_rows(self._read_to)
        if self._read_to is None:
            enough = len(self.entries) + CHECK_ENTRIES
            while self._unsorted and len(self.entries) < enough:
                self.entries += heappop(self._unsorted)
            self.complete = not self._unsorted
            self.on_floor(self.floor)

    def _read_rows(self, after: str) -> None:
        limit = self._page_rows
        size_bytes = self.size_bytes
        page = self._group.machine.kv_range(
            prefix=self._prefix, start=after + "\0", ns=rows.NAMESPACE, limit=limit
        )
        for record in page:
            self._read_to = record.key
            self.on_message(record.create_revision, record.key, record.value)
        if len(page) < limit:
            self._read_to = None
        else:
            fitting = limit * PAGE_BYTES // (self.size_bytes - size_bytes)
            self._page_rows = max(PAGE_ROWS_MIN, min(PAGE_ROWS_MAX, fitting))

    def on_message(self, revision: int, key: str, record: bytes) -> None:
        """Add the messages of a new row."""
        if self._read_to is not None and key > self._read_to:
            return  # a later page has it
        stored = rows.read_stored(record)
        subjects = stored.subjects
        sizes = [len(record)]
        if self.waiters:
            for subject in dict.fromkeys(subjects):
                self.wake(subject)
        if isinstance(stored, rows.Pack):
            rest = (len(record) - sum(map(len, stored.values))) // len(subjects)
            sizes = [len(value) + rest + PACKED_BYTES for value in stored.values]
        positions = count(revision * rows.SLOTS + stored.slot)
        at_ms = repeat(stored.cluster_ms or stored.at_ms)
        strand = repeat(stored.strand)
        numbers = count(stored.number)
        fields = zip(positions, repeat(key), subjects, at_ms, sizes, strand, numbers)
        entries = map(_new_entry, fields)
        if "" in subjects:
            entries = compress(entries, subjects)
            sizes = list(compress(sizes, subjects))
        self.size_bytes += sum(sizes)
        if self.complete:
            self.entries += entries
        else:
            heappush(self._unsorted, list(entries))

    def on_dropped(self, key: str, rest: bytes | None) -> None:
        """Record a row that was deleted, or a pack that was rewritten. `on_floor` follows."""
        pack = None if rest is None else rows.read_stored(rest)
        self._shrunk[key] = set(compress(count(pack.slot), pack.subjects)) if pack else ()

    def on_floor(self, floor: int) -> None:
        if self.busy_readers and self.complete:
            self._advance_readers(floor)
        before = self.floor
        self.floor = floor
        if self.complete and self._shrunk:
            self._remove_dropped(before)

    def _remove_dropped(self, old_floor: int) -> None:
        shrunk = self._shrunk
        self._shrunk = {}
        end = self.count_to(self.floor)
        # Usually only rows from the old floor on have changed, and many entries may precede them.
        start = self.count_to(old_floor - old_floor % rows.SLOTS - 1)
        if shrunk.keys() - map(_KEY, self.entries[start:end]):
            start = 0
        before = self.entries[start:end]
        self.entries[start:end] = left = [
            entry
            for entry in before
            if entry.key not in shrunk or entry.position % rows.SLOTS in shrunk[entry.key]
        ]
        self.size_bytes -= sum(map(_SIZE, before)) - sum(map(_SIZE, left))

    def _advance_readers(self, floor: int) -> None:
        """Move the busy readers past the messages up to `floor`, unless they would miss one."""
        unaffected: SubjectIndex[LogReader] = SubjectIndex()
        passed = self.entries[self.count_to(self.floor) : self.count_to(floor)]
        for reader in self.busy_readers:
            if self.floor <= reader.position < floor:
                unaffected.add(reader.pattern, reader)
        for entry in reversed(passed if unaffected else ()):
            for reader in unaffected.of(entry.subject):
                if entry.number <= reader.ahead.get(entry.strand, -1):
                    continue  # it was read before it had a position
                unaffected.remove(reader.pattern, reader)
                if entry.position <= reader.position:  # it has read its last match
                    reader.position = floor
        for reader in unaffected.all():
            reader.position = floor

    def count_to(self, position: int) -> int:
        """Return the number of retained messages up to a position."""
        return bisect_right(self.entries, position, key=_POSITION)

    def at(self, position: int) -> Entry | None:
        """Return the message at a position, unless it was dropped."""
        count = self.count_to(position)
        entry = self.entries[count - 1] if count else None
        return entry if entry and entry.position == position else None

    def wake(self, subject: str) -> None:
        if self.waiters:
            for waiter in self.waiters.of(subject):
                waiter.wake()

    def after(self, position: int) -> Iterator[Entry]:
        """Return the next `CHECK_ENTRIES` entries. Consume them before awaiting anything."""
        entries = self.entries
        first = bisect_right(entries, position, key=_POSITION)
        return map(entries.__getitem__, range(first, min(len(entries), first + CHECK_ENTRIES)))

    def row(self, entry: Entry) -> rows.Row:
        stored = self.stored(entry)
        return stored.row(entry.position % rows.SLOTS - stored.slot)

    def stored(self, entry: Entry) -> rows.Stored:
        """Return the row of a message. A pack may still include messages that were dropped."""
        if (pack := self._packs.get(entry.key)) is not None:
            return pack
        record = self._group.machine.kv_get(entry.key, rows.NAMESPACE)
        if record is None:
            raise InvariantBroken(f"the message {entry.key!r} is gone, and was not dropped")
        stored = rows.read_stored(record.value)
        if isinstance(stored, rows.Pack):
            self._packs[entry.key] = stored
            drop_oldest(self._packs, CACHED_PACKS_MAX)
        return stored


class Logs:
    """The open topic indexes of one host."""

    def __init__(self, background: BackgroundWork) -> None:
        self._background = background
        self._now = background.group.clock.monotonic
        self.open: dict[str, Log] = {}
        self._packs: dict[str, rows.Pack] = {}
        self.groups: dict[tuple[str, str], GroupIndex] = {}
        """By topic and the ID of the consumer group. They are dropped with the topic's index."""

    async def of(self, topic: str) -> Log:
        """Return a topic's index, which is valid until the next `await`. Raises `Stopped`."""
        while True:
            self._background.check()
            log = self.open.get(topic) or self.track(topic)
            log.used_at = self._now()
            if not log.complete:
                log.read_page()
            if log.complete:
                return log
            await asyncio.sleep(0)

    def track(self, topic: str, readers: Collection[LogReader] = ()) -> Log:
        """Open a topic's index. It stays while `readers` exist, to tell if a drop concerns them."""
        if (log := self.open.get(topic)) is None:
            log = self.open[topic] = Log(self._background, topic, self._packs)
            self._background.within(SWEEP_S, self._sweep)
        log.busy_readers.update(readers)
        if readers and not log.complete:
            self._background.soon(self.of, topic)
        return log

    async def with_group(self, topic: str, id_: str) -> tuple[Log, GroupIndex]:
        """Like `of`, and also return the index of a consumer group."""
        while True:
            log = await self.of(topic)
            index = self.groups.get((topic, id_))
            if index is None:
                index = GroupIndex(self._background.group, rows.key_of(topic, id_))
                self.groups[topic, id_] = index
            if not index.is_complete:
                index.read_page()
            if index.is_complete:
                return log, index
            await asyncio.sleep(0)

    async def _sweep(self) -> None:
        now = self._now()
        machine = self._background.group.machine
        for topic, log in list(self.open.items()):
            is_recent = now - log.used_at < (UNUSED_S if log.entries else SWEEP_S)
            if not (is_recent or log.waiters or log.busy_readers):
                del self.open[topic]
        self.groups = {
            key: index
            for key, index in self.groups.items()
            if key[0] in self.open and machine.kv_get(rows.key_of(rows.GROUP, *key), rows.NAMESPACE)
        }
        self._packs.clear()
        if self.open:
            self._background.within(SWEEP_S, self._sweep)

    def forget(self) -> None:
        """Drop all indexes and wake their waiters, after a snapshot or at shutdown."""
        logs = self.open
        self.open = {}
        self.groups = {}
        for topic, log in logs.items():
            if log.busy_readers and not self._background.stopped:
                self.track(topic, log.busy_readers)
            for waiter in log.waiters.all():
                waiter.wake()
