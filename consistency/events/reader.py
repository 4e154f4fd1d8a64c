"""Reads an event log in order, with each event ID once."""

import heapq
from collections import OrderedDict
from collections.abc import AsyncGenerator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorate.consistency.events.event import STRONG, Event, Keys, Version, from_row
from quorate.consistency.events.log_storage import LogStorage
from quorate.consistency.events.snapshot_policy import Target
from quorate.consistency.events.strong import StrongStrand
from quorate.consistency.guarantees.levels import STRONG_READ_LEVELS
from quorate.core.errors import Unavailable
from quorate.core.structures.dicts import drop_oldest

# --------------------------------------------------------------------------------------------------
# Finds the copies of an event ID, so that a reader sees each ID once.
#
# Appends that could not see each other each store a copy: in the strong strand, or in a host's own.
#
# Invariant: a reader is shown the first copy that it passes. The decision follows from the reader's
# version of the log, so it holds across pages, resumed watches and snapshots.

Position = tuple[str, int]
SHOWN_IDS_MAX = 10_000
INDEXED = "0"
"""Starts the second part of the name of a strand all of whose event IDs are in the sets. Earlier
releases, and the logs of agents, write a number without a leading zero there."""


def is_indexed(strand: str) -> bool:
    """Return whether every copy in this strand can be found by its ID."""
    number = strand.partition(".")[2]
    return strand == STRONG or (number.startswith(INDEXED) and number != "0")


class RecentIds:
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
        drop_oldest(self._ids, SHOWN_IDS_MAX)
        return True


@dataclass(eq=False, repr=False)
class EventIdIndex:
    """The index of event IDs of one log.

    A grow-only set lists the positions of all copies outside the strong strand. A register names
    one of them, and is the only entry of an event that an early release stored."""

    storage: LogStorage
    keys: Keys
    strong: StrongStrand

    async def find(self, event_id: str, session: Any, timeout: float | None) -> Event | None:
        """Return the earliest copy that this host can find, or None.

        Unreachable owners are not an error: readers skip a second copy."""
        found = [self.strong.find(event_id)]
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
        strong = None if event.strand == STRONG else self.strong.find(event_id)
        if strong and strong.number <= passed.get(STRONG, 0):
            return False
        positions = await self._positions(event_id, session, timeout)
        if not is_indexed(event.strand) and positions and event.position not in positions:
            return False  # an earlier release wrote it, and its register entry was overwritten
        for strand, number in positions:
            is_passed = (strand, number) != event.position and number <= passed.get(strand, 0)
            if is_passed and await self._copy_at((strand, number), event_id, session, timeout):
                return False
        return True

    async def _positions(
        self, event_id: str, session: Any, timeout: float | None
    ) -> list[Position]:
        found: set[Position] = set()
        for row in await self.storage.siblings(self.keys.event_id(event_id), session, timeout):
            match row:
                case [str(strand), int(number)]:
                    found.add((strand, number))
                case _:
                    pass
        for text in await self.storage.elements(self.keys.copies(event_id), session, timeout):
            strand, _, digits = text.rpartition("/")
            found.add((strand, int(digits)))
        return sorted(found)

    async def _copy_at(
        self, position: Position, event_id: str, session: Any, timeout: float | None
    ) -> Event | None:
        """An append that failed leaves an index entry whose position another event takes."""
        level = "local" if session is None else "session"
        row = await self.storage.fetch(self.keys.event(*position), level, session, timeout)
        event = from_row(self.keys.log, *position, row)
        return event if event and event.event_id == event_id else None


# --------------------------------------------------------------------------------------------------
# Reads a log by merging its strands in (stamp, strand, number) order.
#
# Each strand is read up to its first gap. Later copies of an event ID are skipped. Each event costs
# one look-up and one heap operation, and the start of a page is found by binary search.


END_STAMP = 1 << 63
"""A stamp that is later than any event's."""
FIRST_STAMP = 1 << 48
"""Above every version, and below the stamp of any time after February 1970."""


class EventReadOptions(NamedTuple):
    """The level, session and timeout of a read."""

    level: Any
    session: Any
    timeout: float | None

    @property
    def strong(self) -> bool:
        return self.level == "linearizable"

    @property
    def is_numbered(self) -> bool:
        """Whether the read includes every strong event."""
        return self.level in STRONG_READ_LEVELS

    def is_number(self, position: int) -> bool:
        """Return whether an integer position is the version of a strong event, and not a stamp."""
        return self.strong or (self.is_numbered and position < FIRST_STAMP)

    @property
    def weak_level(self) -> Any:
        """The level at which to read the other events. A `latest` read would adopt their keys."""
        return "local" if self.level == "latest" else self.level


class LogReader:
    """Reads one log on one host."""

    def __init__(self, storage: LogStorage, keys: Keys, strong: StrongStrand) -> None:
        self._storage = storage
        self._keys = keys
        self._strong = strong
        self._copies = EventIdIndex(storage, keys, strong)

    async def strands(self, how: EventReadOptions) -> list[str]:
        """Wait for the read level, and return the names of the strands."""
        if how.is_numbered:
            await self._storage.wait_for_strong(how.timeout)
        if how.strong:
            return [STRONG]
        await self._storage.wait_readable(how.weak_level, how.session, how.timeout)
        if how.is_numbered and not self._storage.has_weak_writes():
            return [STRONG]
        return [STRONG, *sorted(await self._storage.elements(self._keys.strands, None, None))]

    async def get(self, strand: str, number: int, how: EventReadOptions) -> Event | None:
        """Return an event, or None if it is not available yet."""
        if strand == STRONG:
            return self._strong.get(number)
        key = self._keys.event(strand, number)
        if self._storage.is_whole():
            row = self._storage.peek(key)
        else:
            row = await self._storage.fetch(key, how.weak_level, how.session, how.timeout)
        return from_row(self._keys.log, strand, number, row)

    async def walk(
        self,
        after: Mapping[str, int],
        target: Target,
        how: EventReadOptions,
        shown: RecentIds | None = None,
    ) -> AsyncGenerator[tuple[Event, bool]]:
        """Yield (event, is_first) in order, for the events after `after` and within `target`.

        A duplicate has `is_first` False: it advances the version but must not be shown. `shown`
        holds the IDs from the reader's earlier walks.
        """
        heap: list[tuple[tuple[int, str, int], Event]] = []
        passed = dict(after)
        shown = shown or RecentIds()

        async def push_next(strand: str, number: int) -> None:
            event = await self.get(strand, number + 1, how)
            if event and target.takes(event):
                heapq.heappush(heap, (event.order, event))

        for strand in await self.strands(how):
            await push_next(strand, after.get(strand, 0))
        while heap:
            _, event = heapq.heappop(heap)
            await push_next(event.strand, event.number)
            counts = how.strong or await self._copies.is_first(
                event, passed, how.session, how.timeout
            )
            passed[event.strand] = event.number
            yield event, counts and shown.admit(event)

    async def following(
        self, version: Version, how: EventReadOptions
    ) -> dict[str, tuple[int, str, int]]:
        """Return, for each strand, the sort key of the first event after `version`."""
        return {
            strand: event.order
            for strand in await self.strands(how)
            if (event := await self.get(strand, version.get(strand, 0) + 1, how))
        }

    async def up_to(self, number: int, how: EventReadOptions) -> Version:
        """Return the version that ends with the strong event `number`."""
        if how.strong or number < 1:
            return {STRONG: number}
        await self._storage.wait_for_strong(how.timeout)
        event = self._strong.get(number)
        older = await self.before_stamp(event.stamp if event else END_STAMP, how)
        return older | {STRONG: number}

    async def before_stamp(self, stamp: int, how: EventReadOptions) -> Version:
        """The version of everything older than `stamp`."""
        return {
            strand: number
            for strand in await self.strands(how)
            if (number := await self._last_before(strand, stamp, how))
        }

    async def _last_before(self, strand: str, stamp: int, how: EventReadOptions) -> int:
        async def is_older(number: int) -> bool:
            event = await self.get(strand, number, how)
            return event is not None and event.stamp < stamp

        low = 0
        high = 1
        while await is_older(high):
            low, high = high, high * 2
        while high - low > 1:
            middle = (low + high) // 2
            if await is_older(middle):
                low = middle
            else:
                high = middle
        return low
