"""The ordered indexes of jobs. They are stored, so neither memory nor startup grows with the jobs.

An index row reaches the store only at the next flush, so a job that is taken before then costs
none. The rows follow from the jobs' records, and are therefore not part of the digest.

Invariant: what is cached or not yet saved here never changes an answer.
"""

from bisect import bisect_left, insort
from typing import Final

from quorate.core.machine.store import JOBS, Store, prefix_stop

HEAD_ROWS_MAX: Final = 1024
HEAD_READ_ROWS: Final = 128


class Index:
    """The index rows of all queues. A row must not be added while it exists."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.unsaved: dict[bytes, bytes] = {}

    def add(self, key: bytes, value: bytes = b"\1") -> None:
        self.unsaved[key] = value

    def remove(self, key: bytes) -> None:
        if self.unsaved.pop(key, None) is None:
            self._store.delete(JOBS, key)

    def get(self, key: bytes) -> bytes | None:
        return self.unsaved.get(key) or self._store.get(JOBS, key)

    def keys(self, prefix: bytes, start: bytes = b"", limit: int | None = None) -> list[bytes]:
        """Return the keys with the prefix in order, from `start`."""
        self.save()
        rows = self._store.scan(JOBS, max(prefix, start), prefix_stop(prefix), limit=limit)
        return [key for key, _ in rows]

    def save(self) -> None:
        if self.unsaved:
            self._store.put_many(JOBS, self.unsaved)
            self.unsaved = {}


class IndexRange:
    """The `count` index rows with one prefix, of which the first are cached."""

    __slots__ = ("_floor", "_head", "_index", "count", "prefix")

    def __init__(self, index: Index, prefix: bytes, count: int) -> None:
        self._index = index
        self.prefix = prefix
        self.count = count
        self._head: list[bytes] = []
        self._floor = prefix
        """No row is below this key. A scan from here skips the rows that were just deleted."""

    def add(self, suffix: bytes, value: bytes = b"\1") -> None:
        key = self.prefix + suffix
        head = self._head
        self._index.unsaved[key] = value
        if head and key < head[-1]:
            insort(head, key)
            del head[HEAD_ROWS_MAX:]
        elif len(head) == self.count < HEAD_ROWS_MAX:
            head.append(key)
        if key < self._floor:
            self._floor = key
        self.count += 1

    def remove(self, suffix: bytes) -> None:
        key = self.prefix + suffix
        head = self._head
        self._index.remove(key)
        self.count -= 1
        if head and key <= head[-1]:
            at = bisect_left(head, key)
            del head[at]
            if not at:
                self._floor = key

    def first(self) -> bytes:
        """Return the first row's key without the prefix. The line must not be empty."""
        if not self._head:
            self._head = self._index.keys(self.prefix, self._floor, HEAD_READ_ROWS)
            self._floor = self._head[0]
        return self._head[0][len(self.prefix) :]
