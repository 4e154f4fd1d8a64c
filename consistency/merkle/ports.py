"""What an exchange asks of the data it compares: the shape of a store replica, nothing more.

The law of this file: types only. `consistency/replica` gives the real thing, tests a small one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from quorate.consistency.merkle.tree import BucketTree

Message = dict[str, Any]
Place = tuple[int, int, int]
"""Up to where a state was told."""
START: Place = (0, 0, 0)
Send = Callable[[str, Message, bool], bool]
"""(peer, message, bulk): False when there is no link or no room."""


class BucketRows(list[tuple[str, int]]):
    """The keys of a bucket with their digests."""

    size_bytes = 0
    """How much was read from the disk to list them."""


class Absorbed(NamedTuple):
    """What became of states that were handed to `absorb`, once that is durable."""

    changed: int = 0
    """Keys whose state here is another one now."""
    gone: list[tuple[str, str]] = []  # noqa: RUF012 - never changed in place
    """(store, key) of entries that were not taken: deleted and collected here. `cut` proves it."""
    cut: Mapping[int, int] = {}
    failed: str | None = None
    """Why nothing is durable; None when all is."""


class Data(Protocol):
    """A store replica as an exchange sees it."""

    @property
    def own_actors(self) -> Sequence[int]:
        """Whose updates are made here, and whose were before, on this disk."""
        ...

    @property
    def applied(self) -> Mapping[int, int]:
        """For each actor the position up to which everything meant for this host is here."""
        ...

    def stores(self) -> Mapping[str, int]:
        """Every store known here, with its number of replicas."""
        ...

    def settle(self, keys_max: int | None = None) -> bool:
        """Make the trees contain all that `applied` covers, or up to `keys_max` more changed keys.
        Returns False if changed keys are left."""
        ...

    def tree(self, store: str) -> BucketTree: ...

    def bucket(self, store: str, bucket: int) -> BucketRows:
        """The keys of a bucket with their digests."""
        ...

    def export(self, store: str, key: str) -> Any | None:
        """The state of a key as CBOR-able values; equal states give equal ones. None: no key."""
        ...

    def is_long(self, store: str, key: str, bytes_max: int) -> bool:
        """Whether the state of a key takes more than about so many bytes, and has parts."""
        ...

    def known(self, store: str, key: str) -> Any | None:
        """Plain values that say which updates of a key are known here, for `part` elsewhere."""
        ...

    def part(
        self, store: str, key: str, bytes_max: int, after: Place, seen: Any | None
    ) -> tuple[Any, Place | None] | None:
        """What comes `after` a place in the state of a key, for who has `seen` so much: a state by
        itself; and the place where the next part begins, None after the last. None: no key. Raises
        Malformed for a `seen` that is none."""
        ...

    def absorb(self, entries: list[list[Any]], done: Callable[[Absorbed], None]) -> None:
        """Merge [store, key, state] at once; `done` when synced. The state ["gone", cut] takes away
        what is not newer than `cut`. Raises UsageError, with nothing changed, for a malformed
        entry."""
        ...

    def absorb_part(
        self, entry: list[Any], size_bytes: int, done: Callable[[Absorbed], None]
    ) -> None:
        """Take [store, key, state], a part after which more will come, to merge it with the last;
        or at once. `done` says nothing of the disk."""
        ...

    def barrier(self, done: Callable[[], None]) -> None:
        """`done` once all that is in memory now is on the disk."""
        ...
