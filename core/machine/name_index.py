"""An in-memory index of a table's names, for substring searches and prefix counts.

The index is built on first use and then kept up to date. It is not replicated or stored.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.core.machine.limits import NAMES_PAGE_RECORDS
from quorate.core.machine.patterns import Pattern
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.sorted_names import SortedNames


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

    def matching(self, pattern: Pattern, prefix: str, after: str) -> Iterator[str]:
        """Yield the names after `after` that start with `prefix` and match `pattern`, in order.

        Only names that contain the pattern's longest literal part are tested.
        """
        for name in self._made().containing(pattern.piece, after):
            if name.startswith(prefix) and pattern.matches(name):
                yield name

    def count(self, prefix: str) -> int:
        """Count the names that start with `prefix`."""
        return self._made().count(prefix)

    def _made(self) -> SortedNames:
        if self._names is None:
            self._names = SortedNames(self._all())
        return self._names

    def _all(self) -> Iterator[str]:
        start = b""
        while page := self._fx.scan(self._table, start, None, limit=NAMES_PAGE_RECORDS):
            for key, _ in page:
                yield key.decode()
            start = page[-1][0] + b"\0"
