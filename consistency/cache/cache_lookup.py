"""Decides from this host's copy of the records whether a cached value may be served.

The record must exist and be unexpired, and no dependency may have changed since the computation
began. The caller has already waited for the read level.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from quorate.consistency.cache import records
from quorate.consistency.cache.index import Index
from quorate.consistency.cache.options import DependencyKey
from quorate.consistency.cache.records import (
    ENTRY_MARK,
    FLIGHT_MARK,
    DependencyVersion,
    Entry,
    Flight,
)
from quorate.core.machine.machine import Machine
from quorate.core.system.clock import Clock

Verdict = Literal["fresh", "stale", "none"]
"""`stale` means that the value may be served while it is refreshed."""


class CacheLookup(NamedTuple):
    """What the group holds under a key."""

    entry: Entry | None
    entry_revision: int
    flight: Flight | None
    flight_revision: int


@dataclass(eq=False, repr=False)
class CacheReader:
    """Reads the records of one cache. `opened_at()` is the revision at which its watch began."""

    namespace: str
    index: Index
    clock: Clock
    now_ms: Callable[[], int]
    opened_at: Callable[[], int]

    outdated: int = 0

    def lookup(self, machine: Machine, key: str) -> CacheLookup:
        return CacheLookup(
            *self._record(machine, ENTRY_MARK + key, Entry),
            *self._record(machine, FLIGHT_MARK + key, Flight),
        )

    def _record[R](self, machine: Machine, key: str, kind: type[R]) -> tuple[R | None, int]:
        """Return the record of a key, if it is of that kind, and the key's revision."""
        if (row := machine.kv_get(key, self.namespace)) is None:
            return None, 0
        record = records.decode_bytes(row.value)
        return record if isinstance(record, kind) else None, row.mod_revision

    def verdict(self, machine: Machine, key: str, lookup: CacheLookup) -> Verdict:
        entry = lookup.entry
        if entry is None:
            return "none"
        if not all(self.is_unmoved(machine, seen) for seen in entry.depends_on):
            self.outdated += 1
            return "none"
        age_s = self.age_s(key, entry, lookup.entry_revision)
        if age_s < entry.ttl_ms / 1000:
            return "fresh"
        return "stale" if age_s < (entry.ttl_ms + entry.stale_ms) / 1000 else "none"

    def age_s(self, key: str, entry: Entry, revision: int) -> float:
        """Return the entry's age in seconds. `index.py` explains which clock is used."""
        known = self.index.get(key)
        if known and known.revision == revision:
            return self.clock.monotonic() - known.born_at
        if revision > self.opened_at():
            return 0.0  # just written; the watch has not delivered it yet
        return max(0.0, (self.now_ms() - entry.at_ms) / 1000)

    def is_unmoved(self, machine: Machine, seen: DependencyVersion) -> bool:
        return _revision(machine, seen) == seen.revision

    def seen_now(
        self, machine: Machine, wanted: Sequence[DependencyKey], versions: Sequence[dict[int, int]]
    ) -> tuple[DependencyVersion, ...]:
        """Describe the dependencies before a computation, given the versions of store keys."""
        return tuple(
            DependencyVersion(one.namespace, one.key, _revision(machine, one), version)
            for one, version in zip(wanted, versions, strict=True)
        )


def _revision(machine: Machine, key: DependencyKey | DependencyVersion) -> int:
    row = machine.kv_get_or_tombstone(key.key, key.namespace)
    return row.mod_revision if row else 0
