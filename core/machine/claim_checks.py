"""Checks the fence of a write: the claims on locks and elections that its sender must still hold.

A fence is the concatenation of its encoded claims. One that cannot be decoded is not held.
"""

import struct
from collections.abc import Callable, Sequence
from typing import Any, Final

from quorate.core.machine import ops
from quorate.core.machine.locks import LockTable
from quorate.core.machine.results import LOCK_LOST, Result
from quorate.core.machine.write_batch import WriteBatch

HELD_FENCES_MAX: Final = 4096
_HEAD: Final = struct.Struct(">?QHH")
"""Whether the claim is on an election, its lease, and the sizes of the name and the owner."""


def encode_claim(kind: str, name: str, lease: int, owner: bytes) -> bytes:
    """Return the fence of one claim."""
    key = name.encode()
    return _HEAD.pack(kind == "election", lease, len(key), len(owner)) + key + owner


def _decode(fence: bytes) -> list[tuple[bytes, bool, str, int, bytes]] | None:
    """Return (claim, whether it is on an election, name, lease, owner) of each claim, or None."""
    claims: list[tuple[bytes, bool, str, int, bytes]] = []
    start = 0
    while start < len(fence):
        try:
            is_election, lease, name_bytes, owner_bytes = _HEAD.unpack_from(fence, start)
            middle = start + _HEAD.size + name_bytes
            name = fence[start + _HEAD.size : middle].decode()
        except struct.error, UnicodeDecodeError:
            return None
        end = middle + owner_bytes
        claims.append((fence[start:end], is_election, name, lease, fence[middle:end]))
        start = end
    return claims


def split_claims(fence: bytes) -> list[tuple[bytes, str]]:
    """Return each claim of a fence with its name for errors, or nothing if it cannot be decoded."""
    return [
        (claim, f"{'election' if is_election else 'lock'} {name!r}")
        for claim, is_election, name, _, _ in _decode(fence) or ()
    ]


class ClaimChecks:
    """Evaluates fences. `repeat` returns the first result of a repeated `ONCE`, or None."""

    def __init__(
        self,
        fx: WriteBatch,
        locks: LockTable,
        elections: LockTable,
        repeat: Callable[[list[Any]], Result | None],
    ) -> None:
        self._held = fx.held_fences
        self._tables = locks, elections
        self._repeat = repeat

    def all_hold(self, fences: Sequence[bytes]) -> bool:
        """Return whether every command of a batch has a fence, and all of these are held."""
        return all(fences) and (self._held.issuperset(fences) or all(map(self.holds, fences)))

    def holds(self, fence: bytes) -> bool:
        """Return whether all claims of a fence are held."""
        if fence in self._held:
            return True
        if not self.holds_now(fence):
            return False
        if len(self._held) >= HELD_FENCES_MAX:
            self._held.clear()
        self._held.add(fence)
        return True

    def holds_now(self, fence: bytes) -> bool:
        """Like `holds`, but without the cache, which only commands may change."""
        claims = _decode(fence)
        return claims is not None and all(
            self._tables[is_election].is_held(name, lease, owner)
            for _, is_election, name, lease, owner in claims
        )

    def refuse(self, command: list[Any]) -> Result:
        """Handle a command whose fence is not held. Its request ID stays free for a later lock."""
        return (command[1] == ops.ONCE and self._repeat(command)) or LOCK_LOST
