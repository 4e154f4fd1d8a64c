"""An in-memory index of a table's names, for substring searches and prefix counts.

The index is built on first use and then kept up to date. It is not replicated or stored.
"""

from collections.abc import Iterator
from itertools import islice

from quorate.core.machine.limits import NAMES_PAGE_RECORDS
from quorate.core.machine.patterns import Pattern
from quorate.core.machine.store import prefix_stop
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.structures.sorted_names import SortedNames


class NameIndex:
    """The index of a table whose keys are names."""

    __slots__ = ("_fx", "_names", "_table")

    def __init__(self, fx: WriteBatch, table: str) -> None:
        self._fx = fx
        self._table = table
        self._names: SortedNames | None = None

    def add(self, name: str) -> None:
        """Record that the name was added to the table."""
        if self._names is not None:
            self._names.add(name)

    def discard(self, name: str) -> None:
        """Record that the name was removed from the table."""
        if self._names is not None:
            self._names.discard(name)

    def find(
        self, prefix: str, pattern: str | None, limit: int, after: str
    ) -> Iterator[tuple[str, bytes]]:
        """Return the first rows after `after` that start with `prefix` and match `pattern`."""
        matcher = Pattern("*" if pattern is None else pattern)
        if matcher.piece and not (prefix or matcher.literal_prefix):
            # Only the names that contain the pattern's longest literal part are tested.
            names = filter(matcher.matches, self._made().containing(matcher.piece, after))
            rows = ((name, self._fx.get(self._table, name.encode())) for name in names)
            return islice(((name, data) for name, data in rows if data is not None), limit)
        literal = matcher.literal_prefix if matcher.literal_prefix.startswith(prefix) else prefix
        step = min(limit, NAMES_PAGE_RECORDS) if pattern is None else NAMES_PAGE_RECORDS
        rows = self._scan(literal.encode(), after, step)
        return islice((row for row in rows if matcher.matches(row[0])), limit)

    def count(self, prefix: str) -> int:
        """Count the names that start with `prefix`."""
        return self._made().count(prefix)

    def _made(self) -> SortedNames:
        if self._names is None:
            self._names = SortedNames(name for name, _ in self._scan(b"", "", NAMES_PAGE_RECORDS))
        return self._names

    def _scan(self, prefix: bytes, after: str, step: int) -> Iterator[tuple[str, bytes]]:
        start = max(prefix, after.encode() + b"\0") if after else prefix
        while page := self._fx.scan(self._table, start, prefix_stop(prefix), limit=step):
            for key, data in page:
                yield key.decode(), data
            start = page[-1][0] + b"\0"
