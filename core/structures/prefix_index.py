"""An index of items by key prefix, used to find the subscribers of a key.

A lookup truncates the key to each prefix length in use, so its cost does not depend on the number
of prefixes.
"""

from collections.abc import Collection
from itertools import takewhile


class PrefixIndex[T]:
    """Items indexed by prefix. An empty index is false."""

    def __init__(self) -> None:
        self._by_prefix: dict[str, dict[T, None]] = {}
        self._lengths: dict[int, int] = {}
        """The number of prefixes of each length."""

    def __bool__(self) -> bool:
        return bool(self._by_prefix)

    def add(self, prefix: str, item: T) -> None:
        found = self._by_prefix.get(prefix)
        if found is None:
            found = self._by_prefix[prefix] = {}
            self._lengths[len(prefix)] = self._lengths.get(len(prefix), 0) + 1
        found[item] = None

    def remove(self, prefix: str, item: T) -> None:
        """Remove the item if it is present."""
        found = self._by_prefix.get(prefix)
        if found is None or item not in found:
            return
        del found[item]
        if found:
            return
        del self._by_prefix[prefix]
        if left := self._lengths.pop(len(prefix)) - 1:
            self._lengths[len(prefix)] = left

    def of(self, key: str) -> list[T]:
        """Return the items whose prefix matches `key`."""
        found: list[T] = []
        for length in self._lengths:
            if length <= len(key):
                found += self._by_prefix.get(key[:length], ())
        return found

    def all(self) -> list[T]:
        return [item for found in self._by_prefix.values() for item in found]


def common_prefix(keys: Collection[str]) -> str:
    """Return the longest prefix that all keys have."""
    pairs = zip(min(keys, default=""), max(keys, default=""), strict=False)
    return "".join(first for first, _ in takewhile(lambda pair: pair[0] == pair[1], pairs))
