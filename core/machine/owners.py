"""What the owner of a claim says of itself, and who holds a lock that several may hold. Pure.

The law of this file: no command looks into an owner. Readers and takers of slots stand in the one
line of their lock, and the first few of it hold together: as many as every one of them allows. So
who holds goes on holding until it leaves, and a plain lock of any release, which holds only at the
head of the line and allows nobody beside it, excludes them all.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from struct import Struct
from typing import Final

from quorate.core.machine.records import Claimant

CHANCE_BYTES: Final = 12
"""All that an owner of the first release has."""
ANY: Final = 0xFFFF
"""The slots of a reader."""
_MARK: Final = b"\xff\x01"
_HEAD: Final = Struct(f">2s{CHANCE_BYTES}sHd")


def owner_of(chance: bytes, slots: int, since: float, name: str) -> bytes:
    """`slots`: how many may hold at once, this one included."""
    return _HEAD.pack(_MARK, chance, slots, since) + name.encode()


def told_by(owner: bytes) -> tuple[int, float, str]:
    """(slots, since, name)"""
    if len(owner) < _HEAD.size or not owner.startswith(_MARK):
        return 1, 0.0, ""
    _, _, slots, since = _HEAD.unpack_from(owner)
    return slots, since, owner[_HEAD.size :].decode(errors="replace")


def holding(line: Iterable[Claimant]) -> Iterator[Claimant]:
    """Those of a line, given from its head on, who hold it."""
    slots = ANY
    for ahead, claimant in enumerate(line):
        slots = min(slots, told_by(claimant.owner)[0])
        if ahead and ahead >= slots:
            return
        yield claimant
