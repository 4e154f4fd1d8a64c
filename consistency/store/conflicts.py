"""Iterates over a store's conflict feed.

A reader holds only a position, from which it can resume. Reading does not remove entries.
"""

from contextlib import suppress
from typing import Any, NamedTuple

from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.store.keyspace import Keyspace
from quorate.core.calls.caller import check_read
from quorate.core.errors import Stopped
from quorate.core.group.signals import NEVER
from quorate.core.values import codec

PAGE_CONFLICTS = 100


class ConflictEntry(NamedTuple):
    """A conflict between updates of one key, as detected by this host."""

    position: bytes
    """Pass it to `store.conflicts(after=position)` to resume after this entry."""
    store: str
    key: str
    resolver: str
    at_ms: int
    """The Unix time of the newest conflicting update, in milliseconds."""
    winner: Any
    """The value that readers now see. None if the values remain siblings or the key was deleted."""
    losers: list[Any]
    """The values that were overwritten, or that remain as siblings."""
    reason: str
    """`concurrent`, `siblings`, `type` (key used as two types) or `hidden` (by a strong write)."""


class Conflicts:
    """An async iterator of `ConflictEntry` values. Leave the loop to stop; it needs no closing."""

    def __init__(self, core: Keyspace, after: bytes, *, follow: bool) -> None:
        self._core = core
        self._follow = follow
        self.position = after
        """The position of the last entry returned."""
        self._page: list[tuple[bytes, Conflict]] = []

    def __aiter__(self) -> Conflicts:
        return self

    async def __anext__(self) -> ConflictEntry:
        check_read("store.conflicts()")
        plane = self._core.plane
        while not self._page:
            plane.check()
            self._core.refuse_deleted()
            self._page = plane.replica.conflicts(self._core.name, self.position, PAGE_CONFLICTS)
            if self._page:
                break
            if not self._follow:
                raise StopAsyncIteration
            if not await plane.conflict_notifier.wait(NEVER):
                raise Stopped("the host is stopped or stopping")
        self.position, conflict = self._page.pop(0)
        return ConflictEntry(
            self.position,
            plane.catalog.public_name(conflict.store),
            conflict.key,
            conflict.resolver,
            conflict.at_ms,
            conflict.winner and decoded_or_raw(conflict.winner.value),
            [decoded_or_raw(loser.value) for loser in conflict.losers],
            conflict.reason,
        )


def decoded_or_raw(value: bytes | None) -> Any:
    """Decode a stored value for a report. A value that cannot be decoded is shown as bytes."""
    with suppress(codec.Malformed):
        return None if value is None else codec.decode_value(value)
    return value
