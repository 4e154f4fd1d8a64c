"""Writes this host's strand of a log, which holds its session and eventual events.

Invariants:
- A strand has no gaps. A number is consumed only once its event is written. An event with an
  unknown outcome is written again, unchanged, before any other.
- No number is used twice. After a restart, the host continues a strand only if it has the whole
  strand, and otherwise starts a new one.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Callable
from typing import Any, NamedTuple

from quorate.consistency.events.event import Event, Keys, from_row, to_row
from quorate.consistency.events.log_storage import EventReceipt, LogStorage
from quorate.consistency.events.reader import INDEXED, EventIdIndex
from quorate.core.errors import QuorateError

QUICK_OPTIONS = frozenset(("consistency", "timeout", "session"))


class Written(NamedTuple):
    """An event in this host's strand."""

    event: Event
    kept: EventReceipt
    repeated: bool


class LocalEventWriter:
    """This host's strand of one log."""

    def __init__(self, storage: LogStorage, keys: Keys, copies: EventIdIndex) -> None:
        self._copies = copies
        self._storage = storage
        self._keys = keys
        self.name = ""
        self._next = 1
        self._last_stamp = 0
        self._doubtful: tuple[Event, dict[str, Any]] | None = None
        self._folders_lost = 0
        self._turn = asyncio.Lock()

    async def append(self, event: Event, options: dict[str, Any], storage: LogStorage) -> Written:
        """Assign the event its strand, number and stamp, and write it.

        `options` are store update options. `storage` is the store with the caller's defaults.
        """
        quick = storage.acks_locally() and self._is_quick(event, options)
        if self.name and not self._turn.locked() and quick:
            return await self._append_now(event, options)
        async with self._turn:
            await self._settle()
            if not self.name or self._may_have_gap():
                await self._open(options.get("timeout"))
            if event.event_id is not None:
                found = await self._copies.find(
                    event.event_id, options.get("session"), options.get("timeout")
                )
                if found:
                    self._storage.saw(found, options.get("session"))
                    return Written(found, EventReceipt(True, (found.host,), None), True)
            return await self._append_slowly(event, options, storage)

    def _is_quick(self, event: Event, options: dict[str, Any]) -> bool:
        return (
            event.event_id is None
            and self._doubtful is None
            and options.keys() <= QUICK_OPTIONS
            and options.get("session") is None
            and self._storage.is_whole()
        )

    async def _append_now(self, event: Event, options: dict[str, Any]) -> Written:
        """Append without the lock. There is no `await` between taking the number and using it."""
        made = self._numbered(event)
        key = self._keys.event(made.strand, made.number)
        waiting = self._storage.put_now(key, to_row(made), options.get("timeout"))
        self._used(made)
        return Written(made, await waiting, False)

    async def _append_slowly(
        self, event: Event, options: dict[str, Any], storage: LogStorage
    ) -> Written:
        made = self._numbered(event)
        if made.event_id is not None:
            await self._index(made, made.event_id, options, storage)
        key = self._keys.event(made.strand, made.number)
        try:
            kept = await storage.put(key, to_row(made), options)
        except QuorateError as error:
            if error.outcome != "not_applied":
                self._doubt(made, options)
            raise
        except asyncio.CancelledError:
            self._doubt(made, options)
            raise
        self._used(made)
        return Written(made, kept, False)

    async def _index(
        self, event: Event, event_id: str, options: dict[str, Any], storage: LogStorage
    ) -> None:
        """Write the entries that `EventIdIndex` reads, together, to share one disk sync."""
        outcomes = await asyncio.gather(
            storage.add(self._keys.copies(event_id), f"{event.strand}/{event.number}", options),
            storage.put(self._keys.event_id(event_id), list(event.position), options),
            return_exceptions=True,
        )
        for outcome in outcomes:
            if isinstance(outcome, BaseException):
                raise outcome

    def _doubt(self, made: Event, options: dict[str, Any]) -> None:
        again = {name: value for name, value in options.items() if name == "consistency"}
        self._doubtful = (made, again)

    async def _settle(self) -> None:
        """Rewrite the last event if its outcome was unknown."""
        if self._doubtful:
            made, options = self._doubtful
            await self._storage.put(
                self._keys.event(made.strand, made.number), to_row(made), options
            )
            self._doubtful = None
            self._used(made)

    def _numbered(self, event: Event) -> Event:
        stamp = self._storage.stamp(self._last_stamp)
        return event._replace(strand=self.name, number=self._next, stamp=stamp)

    def _used(self, made: Event) -> None:
        self._next, self._last_stamp = made.number + 1, made.stamp

    # --- opening ----------------------------------------------------------------------------------

    def _may_have_gap(self) -> bool:
        """Whether a lost disk may have held the only copy of an event, which hides later ones."""
        storage = self._storage
        return self._folders_lost != storage.group.folders_lost and not storage.is_whole()

    async def _open(self, timeout: float | None) -> None:
        """Find this host's strand, or begin one."""
        storage = self._storage
        await storage.wait_for_actor(timeout)
        # A recovered host owns every key, but may have only a share of its earlier strands.
        mine = f"{storage.actor ^ storage.group.machine.first_revision:x}.{INDEXED}"
        folders_lost = storage.group.folders_lost
        known = [
            s for s in await storage.elements(self._keys.strands, None, None) if s.startswith(mine)
        ]
        if known and storage.is_whole():
            self._go_on(max(known, key=lambda strand: int(strand.removeprefix(mine), 16)))
            return
        name = f"{mine}{storage.stamp(0):x}"
        await storage.add(self._keys.strands, name, {"consistency": "crdt"})
        self.name = name
        self._next = 1
        self._folders_lost = folders_lost

    def _go_on(self, name: str) -> None:
        """Find the end of a complete local strand."""

        def row(number: int) -> object:
            return self._storage.peek(self._keys.event(name, number))

        end = last_present(lambda number: row(number) is not None)
        last = from_row(self._keys.log, name, end, row(end) if end else None)
        self.name = name
        self._next = end + 1
        self._last_stamp = last.stamp if last else 0


def last_present(has: Callable[[int], bool], known: int = 0) -> int:
    """Find the last of the consecutive numbers after `known`, by exponential and binary search."""
    step = 1
    while has(known + step):
        step *= 2
    numbers = range(known + step)
    return bisect_left(numbers, True, known + step // 2 + 1, key=lambda number: not has(number)) - 1
