"""One host's index of a cache's entries, for expiry and LRU eviction.

An entry's age is measured on this host's monotonic clock, from when the host learned of it. An
entry that predates the opening of the cache starts at its age in cluster time. The size limits
apply to the whole cache. Recency reflects this host's reads and all hosts' writes.
"""

import heapq
from collections import OrderedDict
from typing import NamedTuple

from quorate.consistency.cache.records import Entry


class IndexEntry(NamedTuple):
    """One entry as this host knows it."""

    revision: int
    size_bytes: int
    born_at: float
    """Monotonic seconds of this host."""


class Index:
    """The entries of one cache, least recently used first.

    This host waits an extra `grace_s` before it removes an entry that another host computed.
    """

    def __init__(self, *, entries_max: int, bytes_max: int, grace_s: float) -> None:
        self._entries_max = entries_max
        self._bytes_max = bytes_max
        self._grace_s = grace_s
        self._kept: OrderedDict[str, IndexEntry] = OrderedDict()
        self._due: list[tuple[float, str, int]] = []
        self._crowded_at: float | None = None
        self.size_bytes = 0

    def limit(self, *, entries_max: int, bytes_max: int) -> None:
        """Change the size limits."""
        self._entries_max = entries_max
        self._bytes_max = bytes_max

    def __len__(self) -> int:
        return len(self._kept)

    def get(self, key: str) -> IndexEntry | None:
        return self._kept.get(key)

    def add(
        self,
        key: str,
        revision: int,
        entry: Entry,
        *,
        now: float,
        mine: bool,
        age_s: float = 0.0,
    ) -> None:
        """Index an entry, unless a newer revision is known.

        `age_s` is the age in cluster time of an entry that existed when the cache was opened.
        """
        known = self._kept.get(key)
        if known and known.revision >= revision:
            return
        self.remove(key)
        lifetime_s = (entry.ttl_ms + entry.stale_ms) / 1000
        born_at = now - min(max(0.0, age_s), lifetime_s)
        size_bytes = len(key.encode()) + len(entry.value)
        self._kept[key] = IndexEntry(revision, size_bytes, born_at)
        self.size_bytes += size_bytes
        grace_s = 0.0 if mine else self._grace_s
        heapq.heappush(self._due, (born_at + lifetime_s + grace_s, key, revision))
        if len(self._due) > 2 * len(self._kept):
            # Otherwise, a removed entry would stay here for its whole TTL, outside the limits.
            self._due = sorted(due for due in self._due if self._has(*due[1:]))
        if self._is_crowded():
            at = now + grace_s
            self._crowded_at = at if self._crowded_at is None else min(at, self._crowded_at)

    def remove(self, key: str) -> None:
        if kept := self._kept.pop(key, None):
            self.size_bytes -= kept.size_bytes
        if not self._is_crowded():
            self._crowded_at = None

    def clear(self) -> None:
        self._kept.clear()
        self._due.clear()
        self.size_bytes = 0
        self._crowded_at = None

    def touch(self, key: str) -> None:
        """Mark the entry as recently used."""
        if key in self._kept:
            self._kept.move_to_end(key)

    # --- expiry and eviction ----------------------------------------------------------------------

    def next_due_at(self) -> float | None:
        """Return when `take_due` will next have work, or None if nothing is scheduled."""
        times = [] if self._crowded_at is None else [self._crowded_at]
        if self._due:
            times.append(self._due[0][0])
        return min(times, default=None)

    def take_due(self, now: float, limit: int) -> tuple[list[tuple[str, int]], int]:
        """Return up to `limit` (key, revision) pairs to remove, and how many are evictions.

        An entry that the caller fails to remove is returned again later.
        """
        found: list[tuple[str, int]] = []
        again_at = now + max(1.0, self._grace_s)
        while self._due and self._due[0][0] <= now and len(found) < limit:
            _, key, revision = heapq.heappop(self._due)
            if self._has(key, revision):
                found.append((key, revision))
                heapq.heappush(self._due, (again_at, key, revision))
        expired = len(found)
        if self._crowded_at is not None and self._crowded_at <= now:
            found += self._crowd({key for key, _ in found}, limit - len(found))
            if len(found) < limit:
                self._crowded_at = again_at
        return found, len(found) - expired

    def _crowd(self, going: set[str], limit: int) -> list[tuple[str, int]]:
        entries = len(self._kept) - len(going)
        size_bytes = self.size_bytes - sum(self._kept[key].size_bytes for key in going)
        found: list[tuple[str, int]] = []
        for key, kept in self._kept.items():
            if len(found) >= limit or (
                entries <= self._entries_max and size_bytes <= self._bytes_max
            ):
                break
            if key not in going:
                found.append((key, kept.revision))
                entries -= 1
                size_bytes -= kept.size_bytes
        return found

    def _has(self, key: str, revision: int) -> bool:
        return key in self._kept and self._kept[key].revision == revision

    def _is_crowded(self) -> bool:
        return len(self._kept) > self._entries_max or self.size_bytes > self._bytes_max
