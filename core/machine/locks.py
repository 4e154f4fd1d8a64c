"""The state machine's locks and elections: one holder with a token, and a FIFO queue of waiters.

The token, or an election's term, is the revision of the grant. Revisions only grow and a lock is
granted at most once per revision, so tokens are never reused, even after the lock's record is
deleted. A waiter is removed in the command that ends its lease, so a new holder always has a valid
lease.
"""

from collections.abc import Collection, Container, Iterable, Iterator
from dataclasses import dataclass, field
from struct import Struct
from typing import Any, Final

from quorate.core.machine.lease_attachments import REVOKED, Attachments
from quorate.core.machine.limits import (
    KEY_BYTES_MAX,
    LINES_KEPT,
    LINES_KEPT_WAITERS_MIN,
    QUEUE_WAITERS_MAX,
)
from quorate.core.machine.records import Claimant
from quorate.core.machine.results import LEASE_EXPIRED, LEASE_FULL, NOT_HOLDER, QUEUE_FULL, Result
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.values import codec

# --------------------------------------------------------------------------------------------------
# One lock or election: its holder and its queue of waiters.
#
# Joining, leaving and advancing cost the same for any queue length. Waiters are indexed by
# identity, leases are counted, and each waiter's encoding is cached.

Who = tuple[int, bytes]
"""(lease, owner), which is unique within a queue."""
_THREE: Final = b"\x83"
"""CBOR: a list of three."""


class LockQueue:
    """A holder and its waiters. `token` is the revision at which the holder was granted."""

    __slots__ = ("_encoded", "_holders", "_leases", "_waiting", "holder", "token")

    def __init__(self, token: int, holder: Claimant) -> None:
        self.token = token
        self.holder = holder
        self._waiting: dict[Who, Claimant] = {}
        self._encoded: dict[Who, bytes] = {}
        self._leases: dict[int, int] = {}
        """How many wait on each lease."""
        self._holders: dict[Who, None] = {}
        """The result of `holders`, or empty if the queue has changed since."""

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def waiters(self) -> tuple[Claimant, ...]:
        """The waiters, in order of arrival."""
        return tuple(self._waiting.values())

    def claimants(self) -> Iterator[Claimant]:
        """Yield the holder and then the waiters."""
        yield self.holder
        yield from self._waiting.values()

    def holders(self) -> Collection[Who]:
        """Return the holder, and then the waiters that share the lock with it."""
        if not self._holders:
            self._holders = {(held.lease, held.owner): None for held in holding(self.claimants())}
        return self._holders

    def is_held_by(self, lease: int, owner: bytes) -> bool:
        return self.holder.lease == lease and self.holder.owner == owner

    def waits(self, lease: int, owner: bytes) -> bool:
        return (lease, owner) in self._waiting

    def place_of(self, lease: int, owner: bytes) -> int:
        """Return a waiter's position, starting at 1, or 0 if it is not waiting."""
        who = (lease, owner)
        return 1 + list(self._waiting).index(who) if who in self._waiting else 0

    def stands_on(self, lease: int) -> bool:
        """Return whether the holder or any waiter uses this lease."""
        return lease in self._leases or self.holder.lease == lease

    # --- changes ----------------------------------------------------------------------------------

    def join(self, claimant: Claimant) -> None:
        """Add a waiter at the end of the queue."""
        self._holders = {}
        who = (claimant.lease, claimant.owner)
        self._waiting[who], self._encoded[who] = claimant, codec.dumps(claimant)
        self._leases[claimant.lease] = self._leases.get(claimant.lease, 0) + 1

    def leave(self, lease: int, owner: bytes) -> Claimant:
        """Remove and return a waiter."""
        self._holders = {}
        del self._encoded[lease, owner]
        left = self._leases[lease] - 1
        if left:
            self._leases[lease] = left
        else:
            del self._leases[lease]
        return self._waiting.pop((lease, owner))

    def leave_all(self, lease: int, but: Container[Who] = ()) -> list[Claimant]:
        """Remove the waiters with this lease, and return them in order."""
        if lease not in self._leases:
            return []
        leaving = [who for who in self._waiting if who[0] == lease and who not in but]
        return [self.leave(*who) for who in leaving]

    def advance(self, token: int) -> bool:
        """Make the first waiter the holder. Return False if there are no waiters."""
        first = next(iter(self._waiting), None)
        if first is None:
            return False
        self.token, self.holder = token, self.leave(*first)
        return True

    # --- encoding ---------------------------------------------------------------------------------

    def encode(self) -> bytes:
        """`[token, holder, [waiter, ...]]`"""
        waiting = codec.list_of(self._encoded.values())
        return b"".join((_THREE, codec.dumps(self.token), codec.dumps(self.holder), waiting))


def decode(data: bytes) -> LockQueue:
    token, holder, waiters = codec.loads(data)
    line = LockQueue(token, Claimant(*holder))
    for waiter in waiters:
        line.join(Claimant(*waiter))
    return line


# --------------------------------------------------------------------------------------------------
# Encodes the owner of a claim, and determines the holders of shared locks and semaphores.
#
# Commands treat an owner as opaque bytes. Readers and semaphore users wait in the lock's one queue.
# The first few in the queue hold the lock together, as many as each of them allows. A holder
# therefore keeps the lock until it leaves. An exclusive claim of any release holds only at the head
# of the queue and allows no other holder, so it excludes all of them.

CHANCE_BYTES: Final = 12
"""The random part of an owner. In the first release, this is the whole owner."""
ANY: Final = 0xFFFF
"""The slot count of a shared (reader) claim."""
_MARK: Final = b"\xff\x01"
_HEAD: Final = Struct(f">2s{CHANCE_BYTES}sHd")


def owner_of(chance: bytes, slots: int, since: float, name: str) -> bytes:
    """Encode an owner. `slots` is the maximum number of holders, including this one."""
    return _HEAD.pack(_MARK, chance, slots, since) + name.encode()


def chance_of(owner: bytes) -> bytes:
    """Return the random part of an owner."""
    return owner.removeprefix(_MARK)[:CHANCE_BYTES]


def decode_owner(owner: bytes) -> tuple[int, float, str]:
    """Decode an owner into (slots, since, name)."""
    if len(owner) < _HEAD.size or not owner.startswith(_MARK):
        return 1, 0.0, ""
    _, _, slots, since = _HEAD.unpack_from(owner)
    return slots, since, owner[_HEAD.size :].decode(errors="replace")


def holding(line: Iterable[Claimant]) -> Iterator[Claimant]:
    """Yield the claimants that hold the lock, given its queue from the head."""
    slots = ANY
    for ahead, claimant in enumerate(line):
        slots = min(slots, decode_owner(claimant.owner)[0])
        if ahead and ahead >= slots:
            return
        yield claimant


# --------------------------------------------------------------------------------------------------
# The state machine's locks and elections: one holder with a token, and a FIFO queue of waiters.


@dataclass(eq=False, repr=False, slots=True)
class LockTable:
    """All locks, or all elections. `kind` prefixes their events."""

    _fx: WriteBatch
    _attachments: Attachments
    _table: str
    _kind: str
    _attachment_kind: int
    count: int
    _cache: dict[str, LockQueue] = field(default_factory=dict[str, LockQueue])
    """A cache of long queues, which avoids decoding them for every change."""

    # --- commands ---------------------------------------------------------------------------------

    def acquire(self, command: list[Any]) -> Result:
        """Return `[revision, token, position]`.

        The last two are (token, 0) if granted, (0, position >= 1) if queued, and otherwise (0, -1).
        """
        _, _, name, lease, owner, value, wait = command
        fx = self._fx
        room = self._attachments.room(lease)
        if room is None:
            return LEASE_EXPIRED
        line = self.get(name)
        if line is not None:
            if line.is_held_by(lease, owner):
                return [fx.revision, line.token, 0]
            place = line.place_of(lease, owner)
            if place or not wait:
                return [fx.revision, 0, place or -1]
            if len(line) >= QUEUE_WAITERS_MAX:
                return QUEUE_FULL
        if room < 1:
            return LEASE_FULL
        revision = fx.next_revision()
        claimant = Claimant(lease, owner, value)
        self._attachments.attach(lease, self._attachment_kind, name.encode())
        if line is None:
            self.count += 1
            self._granted(name, LockQueue(revision, claimant))
            return [revision, revision, 0]
        line.join(claimant)
        self._put(name, line)
        fx.event(f"{self._kind}.queued", name, value, line.token, lease, owner)
        return [revision, 0, len(line)]

    def release(self, command: list[Any]) -> Result:
        """Return `[revision, 1 if it led the queue, else 0]`, and True if its lease was revoked."""
        _, _, name, lease, owner, token = command
        line = self.get(name)
        if line is None:
            return NOT_HOLDER
        self._fx.held_fences.clear()
        revoked = [True] if self._is_revoked(lease) else []
        if line.is_held_by(lease, owner) and token in (0, line.token):
            revision = self._fx.next_revision()
            still = self._pass_on(name, line) and line.stands_on(lease)
            self._detach(lease, name, still)
            return [revision, 1, *revoked]
        if token or not line.waits(lease, owner):
            return NOT_HOLDER
        revision = self._fx.next_revision()
        line.leave(lease, owner)
        self._put(name, line)
        self._detach(lease, name, line.stands_on(lease))
        self._fx.event(f"{self._kind}.left", name, None, line.token, lease, owner)
        return [revision, 0, *revoked]

    def proclaim(self, command: list[Any]) -> Result:
        """[revision, term]"""
        _, _, name, term, value = command
        line = self.get(name)
        if line is None or line.token != term or self._is_revoked(line.holder.lease):
            return NOT_HOLDER
        revision = self._fx.next_revision()
        holder = line.holder = line.holder._replace(value=value)
        self._put(name, line)
        self._fx.event(f"{self._kind}.proclaimed", name, value, term, holder.lease, holder.owner)
        return [revision, term]

    # --- helpers ----------------------------------------------------------------------------------

    def on_lease_gone(self, lease: int, key: bytes) -> None:
        """Remove the claims of an ended lease: first the waiters, then the holder.

        Claims that are held stay if another has revoked the lease, as their holders may still run.
        """
        name = key.decode()
        line = self.get(name)
        if line is None:
            return
        staying: set[Who] = set()
        if self._is_revoked(lease):
            staying = {who for who in line.holders() if who[0] == lease}
        if staying:
            self._attachments.attach(REVOKED + lease, self._attachment_kind, key)
        for waiter in line.leave_all(lease, but=staying):
            left = f"{self._kind}.left"
            self._fx.event(left, name, None, line.token, lease, waiter.owner)
        if line.holder.lease == lease and not staying:
            self._pass_on(name, line)
        else:
            self._put(name, line)

    def _is_revoked(self, lease: int) -> bool:
        return self._attachments.lease(REVOKED + lease) is not None

    def _pass_on(self, name: str, line: LockQueue) -> bool:
        """Pass the lock to the first waiter. Return False if there is none."""
        holder = line.holder
        released = f"{self._kind}.released"
        self._fx.event(released, name, None, line.token, holder.lease, holder.owner)
        if line.advance(self._fx.revision):
            self._granted(name, line)
            return True
        self._fx.delete(self._table, name.encode())
        self._cache.pop(name, None)
        self.count -= 1
        return False

    def _granted(self, name: str, line: LockQueue) -> None:
        """Store the queue and emit the event for its new holder."""
        self._put(name, line)
        holder = line.holder
        granted = f"{self._kind}.granted"
        self._fx.event(granted, name, holder.value, line.token, holder.lease, holder.owner)

    def _detach(self, lease: int, name: str, still: bool) -> None:
        """Detach the lock from the lease, unless another claim `still` uses that lease."""
        if not still:
            for holder in (lease, REVOKED + lease):
                self._attachments.detach(holder, self._attachment_kind, name.encode())

    def _put(self, name: str, line: LockQueue) -> None:
        self._fx.put(self._table, name.encode(), line.encode())
        if len(line) < LINES_KEPT_WAITERS_MIN:
            self._cache.pop(name, None)
        elif name not in self._cache:
            if len(self._cache) >= LINES_KEPT:
                self._cache.clear()
            self._cache[name] = line

    # --- reads ------------------------------------------------------------------------------------

    def get(self, name: str) -> LockQueue | None:
        """Return the queue. It may be cached, so a caller that changes it must call `_put`."""
        line = self._cache.get(name)
        if line is not None:
            return line
        data = self._fx.get(self._table, name.encode())
        return None if data is None else decode(data)

    def token_of(self, name: str, lease: int, owner: bytes) -> int | None:
        """Return the token if the claim holds the lock, 0 if it is waiting, and otherwise None."""
        line = self.get(name)
        if line is None:
            return None
        if line.is_held_by(lease, owner) or (lease, owner) in line.holders():
            return line.token
        return 0 if line.waits(lease, owner) else None

    def is_held(self, name: str, lease: int, owner: bytes) -> bool:
        """Return whether the claim holds the lock, and its lease has not been revoked."""
        is_valid = lease < REVOKED and 0 < len(name.encode()) <= KEY_BYTES_MAX
        return is_valid and bool(self.token_of(name, lease, owner)) and not self._is_revoked(lease)

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> Iterator[tuple[str, LockQueue]]:
        """Yield the queues with start <= name < stop, in order."""
        for key, data in self._fx.scan(self._table, start, stop, limit=limit):
            yield key.decode(), decode(data)
