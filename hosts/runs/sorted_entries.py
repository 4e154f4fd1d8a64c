"""Strings in the order of a computed key, with cheap insertion, removal and ranges at any size.

Unlike `SortedNames`, this stores no keys, so several orders can share one string for each item.
"""

from bisect import bisect_left
from collections.abc import Callable
from typing import Final

CHUNK_ENTRIES_MAX: Final = 1024
Span = tuple[str, str]
"""The keys with start <= key < stop."""


class SortedEntries:
    """A set of strings, sorted by `key(entry)`. No two entries may have the same key."""

    __slots__ = ("_chunks", "_key", "_lasts")

    def __init__(self, key: Callable[[str], str]) -> None:
        self._key = key
        self._chunks: list[list[str]] = []
        self._lasts: list[str] = []
        """For each chunk, a key that is not below its own keys, and below those of the next."""

    def _seek(self, key: str) -> tuple[int, int]:
        """Return the chunk and the position at which `key` belongs."""
        at = bisect_left(self._lasts, key)
        if at == len(self._lasts):
            return at, 0
        return at, bisect_left(self._chunks[at], key, key=self._key)

    def add(self, entry: str) -> None:
        """Add an entry whose key is not present."""
        key = self._key(entry)
        chunks = self._chunks
        at, position = self._seek(key)
        if not chunks:
            chunks.append([])
            self._lasts.append(key)
        elif at == len(chunks):
            at -= 1
            position = len(chunks[-1])
            self._lasts[at] = key
        chunk = chunks[at]
        chunk.insert(position, entry)
        if len(chunk) > CHUNK_ENTRIES_MAX:
            half = len(chunk) // 2
            chunks[at : at + 1] = chunk[:half], chunk[half:]
            self._lasts.insert(at, self._key(chunk[half - 1]))

    def remove(self, entry: str) -> None:
        """Remove an entry that is present."""
        at, position = self._seek(self._key(entry))
        del self._chunks[at][position]
        if not self._chunks[at]:
            del self._chunks[at], self._lasts[at]

    def get(self, key: str) -> str | None:
        """Return the entry with this key, or None."""
        at, position = self._seek(key)
        if at == len(self._chunks) or position == len(self._chunks[at]):
            return None
        entry = self._chunks[at][position]
        return entry if self._key(entry) == key else None

    def count(self, span: Span) -> int:
        """Count the entries in the span."""
        first, skipped = self._seek(span[0])
        last, taken = self._seek(span[1])
        if first > last:
            return 0
        return max(0, sum(map(len, self._chunks[first:last])) - skipped + taken)

    def take(self, span: Span, limit: int, *, reverse: bool = False) -> list[str]:
        """Return the first `limit` entries of the span, or with `reverse` the last, backwards."""
        first, skipped = self._seek(span[0])
        last, taken = self._seek(span[1])
        chunks = range(first, min(last + 1, len(self._chunks)))
        found: list[str] = []
        for at in reversed(chunks) if reverse else chunks:
            part = self._chunks[at][skipped if at == first else 0 : taken if at == last else None]
            found += reversed(part) if reverse else part
            if len(found) >= limit:
                break
        return found[:limit]
