"""The immutable results of store calls: receipts, versions and entries.

A receipt describes the moment of acknowledgement. Its token is created on demand, because most
callers never use it.
"""

from typing import Any, NamedTuple, Protocol

from quorate.consistency.guarantees.levels import UpdateLevel
from quorate.consistency.guarantees.tokens import Past
from quorate.core.errors import Unavailable
from quorate.core.structures.tuples import maker


class Version(NamedTuple):
    """One version of one key."""

    actor: int
    """The ID of the writer, normally one per data folder. It is 0 for strong writes."""
    seq: int
    """The writer's sequence number. For a strong write, it is the number of strong writes of the
    key, which `cas` compares.
    """
    stamp: int
    """A 64-bit hybrid logical clock timestamp: Unix milliseconds times 65536, plus a counter."""


class TokenIssuer(Protocol):
    """Creates session tokens."""

    def token(self, past: Past) -> bytes: ...


class IssuedToken(NamedTuple):
    """A session token from a host. It is empty if the host could not create one."""

    made: bytes

    def token(self, past: Past | None = None) -> bytes:
        if not self.made:
            raise Unavailable("no token was fetched yet: use `async with client.session()` first")
        return self.made


class Receipt(NamedTuple):
    """The receipt of a store update, exported as `quorate.StoreReceipt`.

    Attributes:
        asked: The requested consistency level.
        version: The version that the update created.
        index: The Raft log index of a strong write, or None at other levels.
    """

    asked: UpdateLevel
    achieved: UpdateLevel
    """The actual level. It is weaker than `asked` only with `on_partition="degraded"`."""
    version: Version
    term: int | None
    """The Raft term of a strong write, or None at other levels."""
    index: int | None  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    replicas: tuple[str, ...]
    """The hosts that were known to have the update when it was acknowledged."""
    durable: bool
    """Whether the update was on disk on all `replicas`. False after `durable=False`."""
    epoch: int
    """The version of the ring (the assignment of keys to owners) that the update used."""
    minting: TokenIssuer

    @property
    def token(self) -> bytes:
        """A session token that covers this update. Pass it to `host.session()` on any host."""
        actor, seq, stamp = self.version
        vector = {actor: seq} if self.index is None and self.durable else {}
        return self.minting.token(Past(vector, self.index or 0, stamp))

    @property
    def dot(self) -> tuple[int, int]:
        """The pair (actor, seq), which uniquely identifies a non-strong update."""
        return self.version[:2]

    def __repr__(self) -> str:
        where = "" if self.index is None else f", term={self.term}, index={self.index}"
        held = "durable" if self.durable else "in memory"
        return (
            f"<Receipt {self.achieved} (asked {self.asked}){where}, version={tuple(self.version)}, "
            f"{held} at {', '.join(self.replicas)}, epoch {self.epoch}>"
        )


class NothingDeleted(Receipt):
    """The receipt of a delete that found no value. Unlike any other receipt, it is false."""

    __slots__ = ()

    def __bool__(self) -> bool:
        return False


StoreReceipt = Receipt
"""The public name of this class. `quorate.Receipt` is the receipt of `host.kv`."""
new_receipt = maker(Receipt)
new_version = maker(Version)


class Entry[V = Any](NamedTuple):
    """A key's value and metadata, as returned by `Store.get_entry`."""

    key: str
    exists: bool
    value: V | None
    """The decoded value, or None if the key does not exist."""
    version: Version | None
    """None if the host has no record of the key."""
    type: str
    """`register` or the kind of a CRDT."""
    level: str
    """The requested read level."""
    degraded: bool
    """True for a `latest` or linearizable read that was served locally during a network
    partition, and for a bounded read whose bound does not cover the writes of unreachable hosts.
    """
    siblings: tuple[V, ...]
    """All concurrent values, newest first. Without a conflict, there is at most one."""
    host: str
    """The host that served the read."""
