"""A sorted index of a store's keys, so that listing a page does not scan the store.

On disk, keys are ordered by hash bucket. In an internal store, related keys share a bucket
(`ring.placement`), so a page is read from that bucket and from the unflushed keys. For other
stores, an in-memory index is built incrementally on first use and then maintained. The index has
every live key, and may include a deleted key until a reader has examined it.
"""

import heapq
from itertools import islice
from typing import Protocol

from quorate.consistency.ring.placement import lives_together
from quorate.core.errors import InvariantBroken
from quorate.core.storage.state_store import StateStore
from quorate.core.structures.sorted_names import SortedNames

KEYS = "keys"


class KeySource(Protocol):
    """The part of `StoreStates` that the index uses."""

    disk: StateStore
    dirty: dict[str, None]
    flushing: dict[str, None]
    prefix: bytes

    def end(self) -> bytes: ...
    def row_key(self, key: str) -> bytes: ...


class KeyOrder:
    """The key index of one store on one host."""

    def __init__(self, store: str, held: KeySource) -> None:
        self._held = held
        self._together = lives_together(store)
        self._fresh: dict[str, dict[str, None]] = {}
        """The unflushed keys of an internal store, by their part before the first slash."""
        self._names: SortedNames | None = None
        self._at = held.prefix
        self._complete = False
        self.dead: set[str] = set()
        """Keys that a reader found to be deleted, and that the index therefore omits."""

    # --- events -----------------------------------------------------------------------------------

    def on_new(self, key: str) -> None:
        """Add a new key."""
        if self._together:
            self._fresh.setdefault(key.partition("/")[0], {})[key] = None
        if self._names is not None:
            self._names.add(key)

    def on_back(self, key: str) -> None:
        """Restore a key from `dead`, because it has changed."""
        self.dead.discard(key)
        if self._names is not None:
            self._names.add(key)

    def on_settled(self, key: str) -> None:
        """Note that the key is now on disk or in the disk's write overlay."""
        if not self._together:
            return
        scope = key.partition("/")[0]
        if (fresh := self._fresh.get(scope)) is not None:
            fresh.pop(key, None)
            if not fresh:
                del self._fresh[scope]

    def on_removed(self, key: str) -> None:
        """Remove a key that was collected or moved away."""
        self.dead.discard(key)
        self.on_settled(key)
        if self._names is not None:
            self._names.discard(key)

    def on_dead(self, key: str) -> None:
        """Omit a deleted key until it changes again."""
        if self._names is not None:
            self._names.discard(key)
            self.dead.add(key)

    # --- pages ------------------------------------------------------------------------------------

    def build(self, prefix: str, keys_max: int) -> bool:
        """See `StoreReplica.put_in_order`."""
        if self._complete or (self._together and "/" in prefix):
            return True
        held = self._held
        if self._names is None:
            self._names = SortedNames((*held.dirty, *held.flushing))
        rows = held.disk.scan(KEYS, self._at, held.end(), limit=keys_max)
        for row_key, _ in rows:
            self._names.add(row_key[4:].decode())
        self._complete = len(rows) < keys_max
        if not self._complete:
            self._at = rows[-1][0] + b"\0"
        return self._complete

    def page(self, prefix: str, after: str, limit: int) -> list[str]:
        """See `StoreReplica.keys_under`."""
        if self._together and "/" in prefix:
            return self._page_of_bucket(prefix, after, limit)
        if self._names is None or not self._complete:
            raise InvariantBroken("the keys have not been sorted yet")
        return list(islice(self._names.above(after, prefix), limit))

    def _page_of_bucket(self, prefix: str, after: str, limit: int) -> list[str]:
        start = self._held.row_key(prefix)
        low = max(start, start[:4] + after.encode() + b"\0") if after else start
        rows = self._held.disk.scan(KEYS, low, start + b"\xff", limit=limit)
        found = [row_key[4:].decode() for row_key, _ in rows]
        fresh = self._fresh.get(prefix.partition("/")[0], ())
        also = {key for key in fresh if key > after and key.startswith(prefix)}
        return heapq.nsmallest(limit, also.union(found)) if also else found
