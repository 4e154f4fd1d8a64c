"""A sorted in-memory set of names, with cheap insertion, removal and paging at any size.

Names are kept in chunks that split when full, so an update never shifts more than one chunk.
Substring search scans one joined string per chunk, which is rebuilt only after the chunk changes.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import islice

CHUNK_NAMES_MAX = 1024


class SortedNames:
    """A set of strings in code point order."""

    def __init__(self, names: Iterable[str] = ()) -> None:
        ordered = sorted(set(names))
        half = CHUNK_NAMES_MAX // 2
        self._chunks = [ordered[at : at + half] for at in range(0, len(ordered), half)] or [[]]
        self._firsts = [chunk[0] if chunk else "" for chunk in self._chunks]
        self._joined: list[str | None] = [None] * len(self._chunks)

    def __len__(self) -> int:
        return sum(map(len, self._chunks))

    def _chunk_of(self, name: str) -> int:
        return max(0, bisect_right(self._firsts, name) - 1)

    def add(self, name: str) -> None:
        """Add the name unless it is present."""
        at = self._chunk_of(name)
        chunk = self._chunks[at]
        place = bisect_left(chunk, name)
        if place < len(chunk) and chunk[place] == name:
            return
        chunk.insert(place, name)
        self._changed(at)
        if len(chunk) > CHUNK_NAMES_MAX:
            half = len(chunk) // 2
            self._chunks.insert(at + 1, chunk[half:])
            del chunk[half:]
            self._firsts.insert(at + 1, self._chunks[at + 1][0])
            self._joined.insert(at + 1, None)

    def discard(self, name: str) -> None:
        """Remove the name if it is present."""
        at = self._chunk_of(name)
        chunk = self._chunks[at]
        place = bisect_left(chunk, name)
        if place == len(chunk) or chunk[place] != name:
            return
        del chunk[place]
        if chunk or len(self._chunks) == 1:
            self._changed(at)
        else:
            del self._chunks[at], self._firsts[at], self._joined[at]

    def _changed(self, at: int) -> None:
        self._joined[at] = None
        self._firsts[at] = self._chunks[at][0] if self._chunks[at] else ""

    # --- queries ----------------------------------------------------------------------------------

    def above(self, after: str, prefix: str = "") -> Iterator[str]:
        """Yield the names with `prefix` after `after`. Do not modify the set meanwhile."""
        first = max(after, prefix)
        at = self._chunk_of(first)
        place = bisect_left(self._chunks[at], first)
        for chunk in islice(self._chunks, at, None):
            for name in islice(chunk, place, None):
                if not name.startswith(prefix):
                    return
                if name > after:
                    yield name
            place = 0

    def count(self, prefix: str) -> int:
        """Count the names that start with `prefix`, searching only their first and last chunk."""

        def head(name: str) -> str:
            return name[: len(prefix)]

        chunks = self._chunks[self._chunk_of(prefix) : bisect_right(self._firsts, prefix, key=head)]
        if not chunks:
            return 0
        end = sum(map(len, chunks[:-1])) + bisect_right(chunks[-1], prefix, key=head)
        return end - bisect_left(chunks[0], prefix)

    def containing(self, text: str, after: str = "") -> Iterator[str]:
        """Yield the names after `after` that contain `text`. Do not modify the set meanwhile."""
        for at in range(self._chunk_of(after), len(self._chunks)):
            joined = self._joined[at]
            if joined is None:
                joined = self._joined[at] = "\n".join(self._chunks[at])
            if text in joined:
                yield from (one for one in self._chunks[at] if text in one and one > after)
