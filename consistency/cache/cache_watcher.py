"""Watches a cache's records to index entries, wake waiting callers and remove expired entries.

Events arrive complete and in order, so a caller learns how the specific computation that it awaits
has ended. If the history was compacted, all callers look again.
"""

import asyncio
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass

from quorate.consistency.cache import records
from quorate.consistency.cache.cache_commands import CacheCommands
from quorate.consistency.cache.index import Index
from quorate.consistency.cache.records import (
    ENTRY_MARK,
    FLIGHT_MARK,
    ComputationFailed,
    ComputeFailure,
    Entry,
    Flight,
)
from quorate.core.coordination.key_pages import key_pages
from quorate.core.errors import Compacted, QuorateError, Stopped
from quorate.core.group.group import Group
from quorate.core.group.watch import Event, Watch
from quorate.core.system.clock import NO_TIMER
from quorate.core.system.tasks import cancel_and_wait, settle

LOAD_PAGE_RECORDS = 64
SWEEP_BATCH_ENTRIES = 64
"""A round of the sweep removes this many entries more than arrived during the round before."""


Waiting = dict[asyncio.Future[Entry | None], int]
"""The callers that wait for a key, each with the revision of its computation."""


@dataclass(eq=False, repr=False)
class CacheWatcher:
    """Watches the records of one cache, and releases this host's orphaned flights."""

    group: Group
    namespace: str
    _: KW_ONLY
    index: Index
    commands: CacheCommands
    now_ms: Callable[[], int]

    def __post_init__(self) -> None:
        self._waiting: dict[str, Waiting] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._wake = asyncio.Event()
        self._ended: QuorateError | None = None
        self._arrivals = 0
        """The entries that were written since the sweep last woke or began a round."""
        self.opened_at_revision = 0
        """The watch delivers every write after this revision."""
        self.counts = dict.fromkeys(("expired", "evicted", "removed", "resynced"), 0)

    def start(self) -> None:
        """Start watching. Idempotent. If the watch has ended, raises the error that ended it."""
        if self._ended:
            raise self._ended
        if not self._tasks:
            loop = self.group.own_loop
            self._tasks = [
                loop.create_task(self._follow(self._watch()), f"cache {self.namespace}"),
                loop.create_task(self._sweep(), f"cache {self.namespace} sweep"),
            ]

    async def landing(self, key: str, flight_revision: int) -> Entry | None:
        """Wait for the computation with this revision, and return its entry.

        Returns None if it was abandoned, invalidated or taken over. Do not await between reading
        the record and calling this method, or the event may be missed. Raises `ComputationFailed`
        or `Stopped`.
        """
        if self._ended:
            raise self._ended
        waiter: asyncio.Future[Entry | None] = self.group.own_loop.create_future()
        waiting = self._waiting.setdefault(key, {})
        waiting[waiter] = flight_revision
        try:
            return await waiter
        finally:
            waiting.pop(waiter, None)
            if not waiting and self._waiting.get(key) is waiting:
                del self._waiting[key]

    # --- following -------------------------------------------------------------------------------

    def _watch(self) -> Watch:
        self.opened_at_revision = self.group.machine.revision
        return Watch(self.group, namespace=self.namespace)

    async def _follow(self, watch: Watch) -> None:
        try:
            while True:
                await self._load()
                try:
                    async for event in watch:
                        self._on_event(event)
                except Compacted:
                    watch = self._watch()
                    self._on_gap()
        except QuorateError as error:
            self._end(error)
        except asyncio.CancelledError:
            self._end(Stopped("the cache is closed"))
            raise

    async def _load(self) -> None:
        """Index the existing entries."""
        async for rows in key_pages(
            self.group.machine, self.namespace, ENTRY_MARK, LOAD_PAGE_RECORDS
        ):
            for row in rows:
                entry = records.decode_bytes(row.value)
                if isinstance(entry, Entry):
                    age_s = (self.now_ms() - entry.at_ms) / 1000
                    self._add(row.key[1:], row.mod_revision, entry, age_s)

    def _on_gap(self) -> None:
        """Reset the index and wake all callers, because events were missed."""
        self.counts["resynced"] += 1
        self.index.clear()
        for key in list(self._waiting):
            self._tell(key, None, 0)

    def _on_event(self, event: Event) -> None:
        mark = event.key[:1]
        key = event.key[1:]
        record = records.decode(event.value) if event.kind == "put" else None
        if mark == ENTRY_MARK:
            if isinstance(record, Entry):
                self._arrivals += 1
                self._add(key, event.revision, record, 0.0)
                self._tell(key, record, event.revision)
            else:
                self.index.remove(key)
                self.counts["removed"] += 1
        elif mark == FLIGHT_MARK:
            self._on_flight(key, record, event.revision)

    def _on_flight(self, key: str, record: object, revision: int) -> None:
        if isinstance(record, ComputeFailure):
            self._tell(key, ComputationFailed(record.kind, record.text), revision)
            return
        self._tell(key, None, revision)  # the flight has ended, or was taken over
        if (
            isinstance(record, Flight)
            and record.host == self.group.host_id
            and record.id not in self.commands.live
        ):
            self.commands.release_soon(key, record)

    def _add(self, key: str, revision: int, entry: Entry, age_s: float) -> None:
        before = self.index.next_due_at()
        self.index.add(
            key,
            revision,
            entry,
            now=self.group.clock.monotonic(),
            mine=entry.host == self.group.host_id,
            age_s=age_s,
        )
        if self.index.next_due_at() != before:
            self._wake.set()

    def _tell(self, key: str, outcome: Entry | ComputationFailed | None, revision: int) -> None:
        """Wake the callers that wait for a computation older than `revision`."""
        for waiter, flight_revision in list(self._waiting.get(key, {}).items()):
            if (revision and revision <= flight_revision) or waiter.done():
                continue
            if isinstance(outcome, ComputationFailed):
                waiter.set_exception(outcome)
            else:
                waiter.set_result(outcome)

    # --- sweeping --------------------------------------------------------------------------------

    async def _sweep(self) -> None:
        """Remove expired entries, and evict entries when the cache is over its limits."""
        while True:
            now = self.group.clock.monotonic()
            due_at = self.index.next_due_at()
            if due_at is not None and due_at <= now:
                await self._sweep_once(now)
                continue
            self._wake.clear()
            timer = NO_TIMER
            if due_at is not None:
                timer = self.group.scheduler.call_later(max(0.001, due_at - now), self._wake.set)
            try:
                await self._wake.wait()
            finally:
                timer.cancel()
            self._arrivals = 0

    async def _sweep_once(self, now: float) -> None:
        found, evicted = self.index.take_due(now, SWEEP_BATCH_ENTRIES + self._arrivals)
        self._arrivals = 0
        done = await asyncio.gather(
            *(self.commands.drop(key, revision) for key, revision in found), return_exceptions=True
        )
        expired = len(found) - evicted
        self.counts["expired"] += done[:expired].count(True)
        self.counts["evicted"] += done[expired:].count(True)

    # --- shutdown ---------------------------------------------------------------------------------

    def _end(self, error: QuorateError) -> None:
        self._ended = error
        for waiting in self._waiting.values():
            for waiter in waiting:
                settle(waiter, error)

    async def close(self) -> None:
        """Stop watching. Waiting callers get `Stopped`."""
        tasks, self._tasks = self._tasks, []
        await cancel_and_wait(tasks)
        if self._ended is None:
            self._end(Stopped("the cache is closed"))
