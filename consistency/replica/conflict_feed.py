"""The durable feed of the conflicts that one host has detected.

Positions follow the order of detection, so a reader misses nothing. A conflict is identified by its
dots, so replaying the log does not duplicate it. At the size limit, the oldest entry is dropped.
"""

from hashlib import blake2b
from typing import Any

from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.key_states import CONFLICTS, REMOVED_MAX_KEYS, StoreStates
from quorate.consistency.replica.states import RegisterEntry, entry_of
from quorate.core.storage.state_store import StateStore
from quorate.core.values import codec

LOSERS_MAX = 64


ROW = b"\0"
KNOWN = b"\1"


class ConflictFeed:
    """The conflict feeds of all stores.

    Under a store's prefix, `ROW` + serial holds a conflict, and `KNOWN` + fingerprint its serial.
    """

    def __init__(self, disk: StateStore, limit: int) -> None:
        self._disk = disk
        self._limit = limit
        self._bounds: dict[int, tuple[int, int]] = {}
        """Store number -> (first, last) serial."""
        self.written = 0

    def add(self, held: StoreStates, conflict: Conflict) -> bool:
        """Append a conflict. Return False if it is already in the feed."""
        known = held.prefix + KNOWN + mark_of(conflict)
        if self._disk.get(CONFLICTS, known) is not None:
            return False
        first, last = self._bounds_of(held)
        position = (last + 1).to_bytes(8)
        self._disk.put(CONFLICTS, held.prefix + ROW + position, _body(conflict))
        self._disk.put(CONFLICTS, known, position)
        self._bounds[held.number] = (first, last + 1)
        self.written += 1
        if last + 2 - first > self._limit:
            self._drop(held, first)
        return True

    def _bounds_of(self, held: StoreStates) -> tuple[int, int]:
        if held.number in self._bounds:
            return self._bounds[held.number]
        span = CONFLICTS, held.prefix + ROW, held.prefix + KNOWN
        first = self._disk.scan(*span, limit=1)
        last = self._disk.scan(*span, reverse=True, limit=1)
        return (_serial(first[0][0]), _serial(last[0][0])) if first else (1, 0)

    def _drop(self, held: StoreStates, serial: int) -> None:
        row_key = held.prefix + ROW + serial.to_bytes(8)
        if (body := self._disk.get(CONFLICTS, row_key)) is not None:
            gone = conflict_of(held.definition.name, codec.loads(body))
            self._disk.delete(CONFLICTS, held.prefix + KNOWN + mark_of(gone))
            self._disk.delete(CONFLICTS, row_key)
        self._bounds[held.number] = (serial + 1, self._bounds[held.number][1])

    def remove_some(self, held: StoreStates) -> bool:
        """Remove the first rows of a deleted store. Return whether there were any."""
        self._bounds.pop(held.number, None)
        rows = self._disk.scan(CONFLICTS, held.prefix, held.end(), limit=REMOVED_MAX_KEYS)
        for row_key, _ in rows:
            self._disk.delete(CONFLICTS, row_key)
        return bool(rows)

    def after(self, held: StoreStates, position: bytes, limit: int) -> list[tuple[bytes, Conflict]]:
        """Return up to `limit` conflicts after `position`. Pass `b""` to start at the oldest."""
        start = held.prefix + ROW + (position + b"\0" if position else b"")
        rows = self._disk.scan(CONFLICTS, start, held.prefix + KNOWN, limit=limit)
        name = held.definition.name
        return [(key[3:], conflict_of(name, codec.loads(body))) for key, body in rows]


def _serial(row_key: bytes) -> int:
    return int.from_bytes(row_key[3:])


def mark_of(conflict: Conflict) -> bytes:
    """Return the 8-byte fingerprint that identifies a conflict."""
    dots = sorted((e.actor, e.seq) for e in conflict.losers)
    winner = conflict.winner
    return fingerprint([conflict.key, conflict.reason, dots, winner and [winner.actor, winner.seq]])


def _body(conflict: Conflict) -> bytes:
    return codec.dumps(
        [
            conflict.key,
            conflict.resolver,
            conflict.at_ms,
            conflict.winner and _row(conflict.winner),
            list(map(_row, conflict.losers[:LOSERS_MAX])),
            conflict.reason,
        ]
    )


def fingerprint(value: Any) -> bytes:
    """Hash a value to 8 bytes."""
    return blake2b(codec.dumps(value), digest_size=8).digest()


def _row(entry: RegisterEntry) -> list[Any]:
    return [entry.actor, entry.seq, entry.stamp, entry.value, None]


def conflict_of(store: str, parts: list[Any]) -> Conflict:
    """Invert `_body`."""
    key, resolver, at_ms, winner, losers, reason = parts
    return Conflict(
        store,
        key,
        resolver,
        at_ms,
        None if winner is None else entry_of(winner),
        list(map(entry_of, losers)),
        reason,
    )
