"""Remembers the plain writes that this host has recently forwarded to the owners of their keys.

The other owners may not have such a write yet. A later call for the key therefore asks for an owner
that has it, and a later write gets a higher stamp, whichever host's clock is ahead.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from quorate.consistency.store.receipts import Version

GENERATION_S: Final = 10.0
GENERATION_BYTES_MAX: Final = 16 << 20
"""A write is remembered for one or two generations. Replication takes far less time."""
WRITE_OVERHEAD_BYTES: Final = 400


class ForwardedWrite(NamedTuple):
    """An acknowledged put or delete, and the owner that made it."""

    owner: str = ""
    version: Version = Version(0, 0, 0)
    value: bytes | None = None
    is_durable: bool = False

    @property
    def is_delete(self) -> bool:
        return bool(self.owner) and self.value is None


NO_WRITE: Final = ForwardedWrite()


class ForwardedWrites:
    """The last forwarded write of each key, in all stores of one host."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._young: dict[tuple[str, str], ForwardedWrite] = {}
        self._old: dict[tuple[str, str], ForwardedWrite] = {}
        self._young_bytes = 0
        self._ends_at = 0.0

    def add(self, store: str, key: str, write: ForwardedWrite) -> None:
        """Record an acknowledged write."""
        if write.version.stamp > self.last(store, key).version.stamp:
            self._young[store, key] = write
            self._young_bytes += len(key) + len(write.value or b"") + WRITE_OVERHEAD_BYTES

    def last(self, store: str, key: str) -> ForwardedWrite:
        """Return the key's newest remembered write, or `NO_WRITE`."""
        overdue_s = self._now() - self._ends_at
        if overdue_s >= 0 or self._young_bytes >= GENERATION_BYTES_MAX:
            self._old = self._young if overdue_s < GENERATION_S else {}
            self._young = {}
            self._young_bytes = 0
            self._ends_at = self._now() + GENERATION_S
        return self._young.get((store, key)) or self._old.get((store, key), NO_WRITE)
