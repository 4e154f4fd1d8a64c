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
        start = 0
        while start < len(fence):
            try:
                is_election, lease, name_bytes, owner_bytes = _HEAD.unpack_from(fence, start)
                middle = start + _HEAD.size + name_bytes
                name = fence[start + _HEAD.size : middle].decode()
            except struct.error, UnicodeDecodeError:
                return False
            start = middle + owner_bytes
            if not self._tables[bool(is_election)].is_held(name, lease, fence[middle:start]):
                return False
        if len(self._held) >= HELD_FENCES_MAX:
            self._held.clear()
        self._held.add(fence)
        return True

    def refuse(self, command: list[Any]) -> Result:
        """Handle a command whose fence is not held. Its request ID stays free for a later lock."""
        return (command[1] == ops.ONCE and self._repeat(command)) or LOCK_LOST
