"""Lets many readers catch up on history without stalling the event loop.

The readers take turns, and the turns of one loop iteration have a limit. Work is counted instead of
timed, so the order is the same in every run of the simulator. Readers also share decoded pages.
"""

import asyncio
from bisect import bisect_left, bisect_right, insort
from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Event

PAGE_EVENTS: Final = 256
SLICE_EVENTS: Final = 4096
"""The work of one loop iteration. The unit is the cost of decoding or delivering a small event."""
TURN_EVENTS: Final = 4
"""What a turn costs even if it finds nothing."""
EVENT_BYTES: Final = 512
"""The memory of a decoded event without its strings. Each further such size costs one more unit."""
SHARED_BYTES_MAX: Final = 8 * 1024 * 1024


def cost_of(events: list[Event]) -> int:
    """Return the size of the events, in units of a small one."""
    size_bytes = sum(len(event.key) + len(event.value or b"") + len(event.info) for event in events)
    return len(events) + size_bytes // EVENT_BYTES


class EventPage:
    """The decoded events of a range of revisions, indexed by key.

    Args:
        first: The first revision that the page covers.
        events: The events, in revision order.
        following: The first revision after the page.
    """

    def __init__(self, first: int, events: list[Event], following: int) -> None:
        self.first, self._events, self.following = first, events, following
        self._index = sorted((event.key, position) for position, event in enumerate(events))

    def under(self, prefix: str) -> list[Event]:
        """Return the events whose key starts with `prefix`, in their order."""
        start = bisect_left(self._index, (prefix,))
        stop = bisect_right(self._index, prefix, start, key=lambda entry: entry[0][: len(prefix)])
        return [self._events[at] for at in sorted(at for _, at in self._index[start:stop])]


class SharedHistory:
    """Schedules the turns of one host's history readers, and caches the pages they decode."""

    def __init__(self) -> None:
        self._pages: list[EventPage] = []
        self._size_bytes = self._spent = 0
        self._waiting: deque[tuple[asyncio.Future[None], Callable[[], int]]] = deque()

    def page(self, machine: Machine, revision: int) -> EventPage:
        """Return a page that includes `revision`, and decode one if none is cached.

        Call it only from the `work` of `take_turn`, because decoding counts towards the turn.

        Raises:
            Compacted: `machine` no longer has that revision.
        """
        at = bisect_right(self._pages, revision, key=lambda page: page.first)
        if at and machine.events_oldest_revision <= revision < self._pages[at - 1].following:
            return self._pages[at - 1]
        events, following = machine.read_events(revision, PAGE_EVENTS)
        page, cost = EventPage(revision, events, following), cost_of(events)
        self._spent += cost
        # The last page is short, and short pages would slow down the readers that come later.
        if following <= machine.revision:
            if self._size_bytes >= SHARED_BYTES_MAX:  # readers that advance together lose little
                self._pages, self._size_bytes = [], 0
            insort(self._pages, page, key=lambda page: page.first)
            self._size_bytes += cost * EVENT_BYTES
        return page

    async def take_turn(self, work: Callable[[], int]) -> None:
        """Call `work` after the readers that are already waiting.

        Args:
            work: Does one step of a reader, and returns its cost in the unit of `cost_of`. Its
                exceptions are raised to the caller.
        """
        if self._waiting or self._spent >= SLICE_EVENTS:
            loop = asyncio.get_running_loop()
            if not self._waiting:
                loop.call_soon(self._run_slice)
            self._waiting.append((done := loop.create_future(), work))
            await done
        else:
            self._run(work)

    def _run(self, work: Callable[[], int]) -> None:
        cost = work()  # first, because `page` adds to the total too
        self._spent += TURN_EVENTS + cost

    def _run_slice(self) -> None:
        self._spent = 0
        while self._waiting and self._spent < SLICE_EVENTS:
            done, work = self._waiting.popleft()
            if not done.cancelled():
                try:
                    done.set_result(self._run(work))
                except Exception as error:
                    done.set_exception(error)
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._run_slice)
