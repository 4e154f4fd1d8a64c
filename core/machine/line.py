"""One lock or election: who holds it, and the line of those who wait. Pure.

The law of this file: one who comes, leaves or is next costs the same whether ten or a thousand
wait. So those who wait are found by who they are, leases are counted, and what was encoded once is
kept: the bytes of a line are its parts, joined.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.core import codec
from quorate.core.machine.records import Claimant

Who = tuple[int, bytes]
"""(lease, owner): nobody stands in a line twice."""
_THREE: Final = b"\x83"
"""CBOR: a list of three."""


class Line:
    """It has a holder as long as it exists. `token`: the revision at which that one was granted."""

    __slots__ = ("_encoded", "_leases", "_waiting", "holder", "token")

    def __init__(self, token: int, holder: Claimant) -> None:
        self.token = token
        self.holder = holder
        self._waiting: dict[Who, Claimant] = {}
        self._encoded: dict[Who, bytes] = {}
        self._leases: dict[int, int] = {}
        """How many wait on each lease."""

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def waiters(self) -> tuple[Claimant, ...]:
        """Those who wait, first come first."""
        return tuple(self._waiting.values())

    def claimants(self) -> Iterator[Claimant]:
        """Everybody, from the head on."""
        yield self.holder
        yield from self._waiting.values()

    def is_held_by(self, lease: int, owner: bytes) -> bool:
        return self.holder.lease == lease and self.holder.owner == owner

    def waits(self, lease: int, owner: bytes) -> bool:
        return (lease, owner) in self._waiting

    def place_of(self, lease: int, owner: bytes) -> int:
        """1 for the first in line, 0 for who is not in it."""
        who = (lease, owner)
        return 1 + list(self._waiting).index(who) if who in self._waiting else 0

    def stands_on(self, lease: int) -> bool:
        """Whether anybody here, the holder too, is here on that lease."""
        return lease in self._leases or self.holder.lease == lease

    # --- changes ----------------------------------------------------------------------------------

    def join(self, claimant: Claimant) -> None:
        """Stand at the end."""
        who = (claimant.lease, claimant.owner)
        self._waiting[who], self._encoded[who] = claimant, codec.dumps(claimant)
        self._leases[claimant.lease] = self._leases.get(claimant.lease, 0) + 1

    def leave(self, lease: int, owner: bytes) -> Claimant:
        """Who waited goes."""
        del self._encoded[lease, owner]
        left = self._leases[lease] - 1
        if left:
            self._leases[lease] = left
        else:
            del self._leases[lease]
        return self._waiting.pop((lease, owner))

    def leave_all(self, lease: int) -> list[Claimant]:
        """All who wait on the lease go, in their order."""
        if lease not in self._leases:
            return []
        return [self.leave(*who) for who in list(self._waiting) if who[0] == lease]

    def advance(self, token: int) -> bool:
        """The first in line holds it from now on; False if nobody waits."""
        first = next(iter(self._waiting), None)
        if first is None:
            return False
        self.token, self.holder = token, self.leave(*first)
        return True

    # --- bytes ------------------------------------------------------------------------------------

    def encode(self) -> bytes:
        """`[token, holder, [waiter, ...]]`"""
        waiting = codec.list_of(self._encoded.values())
        return b"".join((_THREE, codec.dumps(self.token), codec.dumps(self.holder), waiting))


def decode(data: bytes) -> Line:
    token, holder, waiters = codec.loads(data)
    line = Line(token, Claimant(*holder))
    for waiter in waiters:
        line.join(Claimant(*waiter))
    return line
