"""The replica interface that an exchange uses. `consistency/replica` implements it."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from quorate.consistency.crdt.delta_chunks import Place
from quorate.consistency.merkle.tree import BucketTree

Message = dict[str, Any]
Send = Callable[[str, Message, bool], bool]
"""(peer, message, bulk): False when there is no link or no room."""


class BucketRows(list[tuple[str, int]]):
    """The keys of a bucket with their digests."""

    size_bytes = 0
    """How much was read from the disk to list them."""


class AbsorbResult(NamedTuple):
    """The result of `absorb`, reported once it is durable."""

    changed: int = 0
    """The number of keys whose state changed."""
    gone: list[tuple[str, str]] = []  # noqa: RUF012 - never changed in place
    """The (store, key) pairs that were rejected as already collected, as `cut` shows."""
    cut: Mapping[int, int] = {}
    failed: str | None = None
    """The reason why nothing was stored, or None on success."""


class Replica(Protocol):
    """A store replica as an exchange sees it."""

    @property
    def own_actors(self) -> Sequence[int]:
        """The current and former actors of this data folder."""
        ...

    @property
    def applied(self) -> Mapping[int, int]:
        """For each actor, the sequence number up to which this host has the updates of its keys."""
        ...

    def stores(self) -> Mapping[str, int]:
        """Every store known here, with its number of replicas."""
        ...

    def settle(self, keys_max: int | None = None, *, resume: bool = False) -> bool:
        """Make the trees contain all that `applied` covers, or up to `keys_max` more changed keys.
        Returns False if changed keys are left. `resume` ignores the changes since the last call
        without it."""
        ...

    def tree(self, store: str) -> BucketTree: ...

    def bucket(self, store: str, bucket: int) -> BucketRows:
        """The keys of a bucket with their digests."""
        ...

    def export(self, store: str, key: str) -> Any | None:
        """Return a key's canonical wire form, or None if there is no such key."""
        ...

    def is_long(self, store: str, key: str, bytes_max: int) -> bool:
        """Return whether a key's state exceeds about `bytes_max` and can be split."""
        ...

    def known(self, store: str, key: str) -> Any | None:
        """Return the key's context, for a peer to pass to `part` as `seen`."""
        ...

    def part(
        self, store: str, key: str, bytes_max: int, after: Place, seen: Any | None
    ) -> tuple[Any, Place | None] | None:
        """Return the part of a state after the cursor `after`, omitting what is in `seen`.

        The result is (state, next cursor), where the cursor is None after the last part. Returns
        None if there is no such key. Raises `Malformed` if `seen` is invalid.
        """
        ...

    def absorb(self, entries: list[list[Any]], done: Callable[[AbsorbResult], None]) -> None:
        """Merge `[store, key, state]` entries now, and call `done` once they are synced.

        The state `["gone", cut]` removes the updates up to `cut`. A malformed entry raises
        `UsageError` and changes nothing.
        """
        ...

    def absorb_part(
        self, entry: list[Any], size_bytes: int, done: Callable[[AbsorbResult], None]
    ) -> None:
        """Accept a non-final part. It may be buffered, so `done` does not imply a sync."""
        ...

    def barrier(self, done: Callable[[], None]) -> None:
        """Call `done` once everything that is now in memory is on disk."""
        ...
