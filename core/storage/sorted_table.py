"""An in-memory table that sorts its keys lazily.

Puts and gets are dict operations. New keys are collected in a list, and the next scan merges them
into the affected part of the sorted keys. Appended or clustered keys are therefore cheap even in a
large table.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator

_INSERTED_KEYS_MAX = 16


class SortedTable[V]:
    """A dict of records with ordered scans.

    Callers may read `records` and replace its values. They must append a new key to `fresh`, as
    `put` does, and delete only through `remove`.
    """

    __slots__ = ("_keys", "fresh", "records")

    def __init__(self, records: dict[bytes, V] | None = None) -> None:
        self.records: dict[bytes, V] = {} if records is None else records
        self._keys: list[bytes] = []
        self.fresh: list[bytes] = list(self.records)

    def __len__(self) -> int:
        return len(self.records)

    def put(self, key: bytes, value: V) -> None:
        if key not in self.records:
            self.fresh.append(key)
        self.records[key] = value

    def remove(self, key: bytes) -> None:
        """Remove the key if it is present. This searches the key list."""
        if key in self.records:
            del self.records[key]
            keys = self.keys()
            del keys[bisect_left(keys, key)]

    def remove_range(self, start: bytes, stop: bytes | None) -> None:
        keys = self.keys()
        low = bisect_left(keys, start)
        high = len(keys) if stop is None else max(low, bisect_left(keys, stop))
        for key in keys[low:high]:
            del self.records[key]
        del keys[low:high]

    def keys(self) -> list[bytes]:
        """Return all keys in order. Do not modify the list."""
        fresh = self.fresh
        if fresh:
            self.fresh = []
            self._merge(fresh)
        return self._keys

    def _merge(self, fresh: list[bytes]) -> None:
        """Merge new keys into the sorted list."""
        keys = self._keys
        fresh.sort()
        behind = bisect_left(fresh, keys[-1]) if keys else 0
        among, behind_all = fresh[:behind], fresh[behind:]
        if len(among) <= _INSERTED_KEYS_MAX:
            for key in among:
                insort(keys, key)
        else:
            low, high = bisect_left(keys, among[0]), bisect_left(keys, among[-1])
            keys[low:high] = sorted(keys[low:high] + among)
        keys += behind_all

    def has(self, start: bytes, stop: bytes | None) -> bool:
        """Return whether there is a record with start <= key < stop."""
        return any(self.scan(start, stop, reverse=False))

    def scan(self, start: bytes, stop: bytes | None, *, reverse: bool) -> Iterator[tuple[bytes, V]]:
        """Yield the records with start <= key < stop. Do not remove keys during the scan."""
        keys = self.keys()
        low = bisect_left(keys, start)
        high = len(keys) if stop is None else bisect_left(keys, stop)
        records = self.records
        for at in range(high - 1, low - 1, -1) if reverse else range(low, high):
            key = keys[at]
            yield key, records[key]
