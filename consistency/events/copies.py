"""Finds the copies of an event ID, so that a reader sees each ID once.

Appends that could not see each other each store a copy: in the strong strand, or in a host's own.

Invariant: a reader is shown the first copy that it passes. The decision follows from the
reader's version of the log, so it holds across pages, resumed watches and snapshots.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from quorate.consistency.events.event import STRONG, Event, Keys, from_row
from quorate.consistency.events.port import LogPort
from quorate.consistency.events.strong import StrongStrand
from quorate.core.errors import Unavailable

Position = tuple[str, int]
SHOWN_IDS_MAX = 10_000
INDEXED = "0"
"""Starts the second part of the name of a strand all of whose event IDs are in the sets. Earlier
releases, and the logs of agents, write a number without a leading zero there."""


def is_indexed(strand: str) -> bool:
    """Return whether every copy in this strand can be found by its ID."""
    number = strand.partition(".")[2]
    return strand == STRONG or (number.startswith(INDEXED) and number != "0")


class Shown:
    """The IDs that one reader was shown last.

    An event and its index entry have different owners, so the event can arrive first."""

    def __init__(self) -> None:
        self._ids: OrderedDict[str, None] = OrderedDict()

    def admit(self, event: Event) -> bool:
        """Record the event; return False if its ID was recorded before."""
        if event.event_id is None:
            return True
        if event.event_id in self._ids:
            return False
        self._ids[event.event_id] = None
        if len(self._ids) > SHOWN_IDS_MAX:
            self._ids.popitem(last=False)
        return True


class Copies:
    """The index of event IDs of one log.

    A grow-only set lists the positions of all copies outside the strong strand. A register names
    one of them, and is all that hosts of earlier releases read and write."""

    def __init__(self, port: LogPort, keys: Keys, strong: StrongStrand) -> None:
        self._port = port
        self._keys = keys
        self._strong = strong

    async def find(self, event_id: str, session: Any, timeout: float | None) -> Event | None:
        """Return the earliest copy that this host can find, or None.

        Unreachable owners are not an error: readers skip a second copy."""
        found = [self._strong.find(event_id)]
        with suppress(Unavailable):
            for position in await self._positions(event_id, session, timeout):
                found += [await self._copy_at(position, event_id, session, timeout)]
        return min(filter(None, found), key=lambda event: event.order, default=None)

    async def is_first(
        self, event: Event, passed: Mapping[str, int], session: Any, timeout: float | None
    ) -> bool:
        """Return whether a reader at version `passed` of the log has met no other copy."""
        event_id = event.event_id
        if event_id is None or (event.strand == STRONG and passed.keys() <= {STRONG}):
            return True
        strong = None if event.strand == STRONG else self._strong.find(event_id)
        if strong is not None and strong.number <= passed.get(STRONG, 0):
            return False
        positions = await self._positions(event_id, session, timeout)
        if not is_indexed(event.strand) and positions and event.position not in positions:
            return False  # an earlier release wrote it, and its register entry was overwritten
        for strand, number in positions:
            if (strand, number) == event.position or number > passed.get(strand, 0):
                continue
            if await self._copy_at((strand, number), event_id, session, timeout) is not None:
                return False
        return True

    async def _positions(
        self, event_id: str, session: Any, timeout: float | None
    ) -> list[Position]:
        found: set[Position] = set()
        for row in await self._port.siblings(self._keys.event_id(event_id), session, timeout):
            match row:
                case [str(strand), int(number)]:
                    found.add((strand, number))
                case _:
                    pass
        for text in await self._port.elements(self._keys.copies(event_id), session, timeout):
            strand, _, digits = text.rpartition("/")
            found.add((strand, int(digits)))
        return sorted(found)

    async def _copy_at(
        self, position: Position, event_id: str, session: Any, timeout: float | None
    ) -> Event | None:
        """An append that failed leaves an index entry whose position another event takes."""
        level = "local" if session is None else "session"
        row = await self._port.fetch(self._keys.event(*position), level, session, timeout)
        event = from_row(self._keys.log, *position, row)
        return event if event is not None and event.event_id == event_id else None
