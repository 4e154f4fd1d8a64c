"""Remembers the updates that this host has recently forwarded to the owners of their keys.

A later call for the same key asks that owner first, because the others may not have the update yet.
A later write also gets a higher stamp, whichever host's clock is ahead.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

GENERATION_S: Final = 10.0
GENERATION_KEYS_MAX: Final = 50_000
"""An update is remembered for one or two generations. Replication takes far less time."""


class ForwardedWrite(NamedTuple):
    """The owner that made an update, and the stamp that it gave the update."""

    owner: str = ""
    stamp: int = 0
    is_delete: bool = False


NO_WRITE: Final = ForwardedWrite()


class ForwardedWrites:
    """The last forwarded update of each key, in all stores of one host."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._young: dict[tuple[str, str], ForwardedWrite] = {}
        self._old: dict[tuple[str, str], ForwardedWrite] = {}
        self._ends_at = 0.0

    def add(self, store: str, key: str, write: ForwardedWrite) -> None:
        """Record an acknowledged update."""
        if write.stamp > self.last(store, key).stamp:
            self._young[store, key] = write

    def last(self, store: str, key: str) -> ForwardedWrite:
        """Return the key's newest remembered update, or `NO_WRITE`."""
        if self._now() >= self._ends_at or len(self._young) >= GENERATION_KEYS_MAX:
            self._old = self._young
            self._young = {}
            self._ends_at = self._now() + GENERATION_S
        return self._young.get((store, key)) or self._old.get((store, key), NO_WRITE)
