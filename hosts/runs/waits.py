"""The waits of a run: for a time, or for a message.

A deadline is recorded in cluster time, so that a later execution waits only for the rest. The time
that the host read may have lagged, so a wait that depends on it lasts `REPORT_DELAY_MS` longer.
"""

import asyncio
import heapq
import math
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator
from contextvars import Context
from itertools import islice
from typing import TYPE_CHECKING, Final

from quorate.core.group.cluster_time import REPORT_DELAY_MS
from quorate.core.values import codec
from quorate.hosts.runs.rows import FOREVER_MS, MAIL, OWN, kind_of, wait_of

if TYPE_CHECKING:
    from quorate.core.machine.records import KvRecord
    from quorate.core.system.clock import Timer
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.runs.journal import Journal
    from quorate.hosts.runs.replay.requests import Request

RECORD_AFTER_S: Final = 1.0
"""Most asyncio timers and unlimited receives end sooner, and so need no row for their deadline."""
ENDED_MIN_WAITS: Final = 16
"""Fewer waits that have ended stay in a heap until they reach its top."""


class Mailbox:
    """The messages that were sent to a run and that no recorded `receive` has taken."""

    def __init__(self, context: AgentContext, journal: Journal) -> None:
        self._machine = context.group.machine
        self._id = journal.id
        self._seen = {step.mail for step in journal.steps.values() if step.mail}
        self._by_name: dict[str, deque[tuple[str, bytes]]] = {}
        self._is_loaded = False

    def _load(self) -> None:
        if not self._is_loaded:
            self._is_loaded = True
            self.read(None)

    def of(self, name: str) -> deque[tuple[str, bytes]]:
        """Return (key, value) of the messages of this name, the oldest first."""
        self._load()
        return self._by_name.setdefault(name, deque())

    def names(self) -> list[str]:
        """Return the names under which messages wait."""
        self._load()
        return [name for name, messages in self._by_name.items() if name and messages]

    def read(self, keys: Iterable[str] | None) -> list[str]:
        """Read the messages under these keys, or with None all. Return the names of new ones."""
        if not self._is_loaded:
            return []
        names: list[str] = []
        rows: Iterable[KvRecord | None] = (
            self._machine.kv_rows(f"{self._id}*", MAIL)
            if keys is None
            else (self._machine.kv_get(key, MAIL) for key in keys)
        )
        new = [row for row in rows if row is not None and row.key not in self._seen]
        for row in sorted(new, key=lambda row: row.create_revision):
            self._seen.add(row.key)
            to, value = codec.loads(row.value)
            self._by_name.setdefault(to, deque()).append((row.key, value))
            names.append(to)
        return names


class Wait:
    """One `receive`, `sleep` or asyncio timer."""

    def __init__(self, request: Request, now: float, now_ms: int) -> None:
        self.request = request
        row = request.recorded
        seconds = request.seconds
        self.has_row = row is not None
        self.is_recorded = row is not None and (seconds is None or row.until_ms < FOREVER_MS)
        """Whether its deadline is in the journal, or on its way there."""
        self.is_ephemeral = False
        """It is a timer past the limit of timers, and is not recorded at all."""
        self.number = 0
        """Its position among the waits of this execution."""
        self.is_queued = False
        """It has its place in the order of results."""
        self.write: asyncio.Task[None] | None = None
        """The last write of its row."""
        self.began_ms = now_ms if row is None else row.began_ms or row.at_ms
        lazy = (request.kind == "timer" and not request.has_rivals) or seconds is None
        self.record_at = request.asked_at + RECORD_AFTER_S if lazy else now
        if seconds is None:
            self.until_ms = FOREVER_MS
            self.over_at = float("inf")
        elif row is not None and self.is_recorded:
            self.until_ms = row.until_ms
            self.over_at = now + (row.until_ms + REPORT_DELAY_MS - max(now_ms, row.at_ms)) / 1000
        else:
            self.until_ms = now_ms + max(1, round((request.due_at - now) * 1000))
            self.over_at = request.due_at

    def left_s(self, now: float, now_ms: int) -> float:
        """Return the seconds until it ends by itself. asyncio timers use the loop's clock."""
        if self.request.kind == "timer":
            return self.over_at - now
        return min(self.over_at - now, (self.until_ms + REPORT_DELAY_MS - now_ms) / 1000)


class _WaitHeap:
    """A heap of waits. Those that are no longer in `live` are skipped."""

    def __init__(self, live: dict[Wait, None]) -> None:
        self._live = live
        self._heap: list[tuple[float, int, Wait]] = []

    def add(self, time: float, wait: Wait) -> None:
        if len(self._heap) > 2 * len(self._live) + ENDED_MIN_WAITS:
            self._heap = [entry for entry in self._heap if entry[2] in self._live]
            heapq.heapify(self._heap)
        heapq.heappush(self._heap, (time, wait.number, wait))

    def first(self) -> float:
        """Return the earliest time, or infinity."""
        while self._heap and self._heap[0][2] not in self._live:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else math.inf

    def take(self, time: float) -> Iterator[Wait]:
        """Remove and yield the waits up to this time."""
        while self.first() <= time:
            yield heapq.heappop(self._heap)[2]


class Waits:
    """All waits of one execution. `poll` visits only those to which something has happened.

    Args:
        context: The host.
        journal: The run.
        wake: Called when `poll` has something to do.
    """

    def __init__(self, context: AgentContext, journal: Journal, wake: Callable[[], None]) -> None:
        self._journal = journal
        self._loop = context.loop
        self._wake = wake
        self._now = context.group.clock.monotonic
        self.mailbox = Mailbox(context, journal)
        self._cluster_timers = context.group.timers
        self.open: dict[Wait, None] = {}
        self.needs_poll = False
        self._number = 0
        self._by_clock = _WaitHeap(self.open)
        self._by_cluster_time = _WaitHeap(self.open)
        self._to_record = _WaitHeap(self.open)
        self._receivers: dict[str, OrderedDict[Wait, None]] = {}
        self._changed_names: dict[str, None] = {}
        """The names of messages that may have become deliverable since the last `poll`."""
        self._timers: list[Timer] = []
        self._counts: Counter[tuple[str, str]] = Counter()
        for name in journal.steps:
            if kind_of(name) in ("receive", "sleep", "timer"):
                key = wait_of(name)
                self._counts[key] = max(self._counts[key], int(name.split(" ", 2)[1]))

    def add(self, request: Request) -> Wait:
        wait = Wait(request, self._now(), self._journal.now_ms())
        self._number = wait.number = self._number + 1
        self.open[wait] = None
        self.needs_poll = True
        self._schedule(wait)
        if request.kind == "receive":
            self._receivers.setdefault(request.of, OrderedDict())[wait] = None
            self._changed_names[request.of] = None
        return wait

    def _schedule(self, wait: Wait) -> None:
        if wait.request.seconds is not None:
            self._by_clock.add(wait.over_at, wait)
        if wait.request.seconds is not None and wait.request.kind != "timer":
            self._by_cluster_time.add(wait.until_ms + REPORT_DELAY_MS, wait)
        if not wait.is_recorded:
            self._to_record.add(wait.record_at, wait)

    def remove(self, wait: Wait) -> None:
        """Forget a wait that has ended or was cancelled."""
        del self.open[wait]
        if wait.request.kind == "receive":
            name = wait.request.of
            del self._receivers[name][wait]
            if not self._receivers[name]:
                del self._receivers[name]
            elif wait.request.cancelled():  # the next one gets its message
                self.offer(name)

    def offer(self, name: str) -> None:
        """Have the next `poll` match the messages of this name with their receivers."""
        self._changed_names[name] = None
        self.needs_poll = True

    def requeue(self, wait: Wait) -> None:
        """Let a `receive` go on waiting, because an earlier one took its message."""
        wait.is_queued = False
        self.offer(wait.request.of)
        self._schedule(wait)  # `poll` may have skipped it while it was queued

    def on_messages(self, keys: Iterable[str] | None) -> None:
        """Messages were stored under these keys, or with None under unknown ones."""
        self._changed_names.update(dict.fromkeys(self.mailbox.read(keys)))
        self.check()

    def name(self, request: Request) -> str:
        """Return the name of the wait's row, which it gets when it first needs one."""
        if not request.name:
            key = request.kind, request.of
            self._counts[key] += 1
            request.name = f"{OWN}{request.kind} {self._counts[key]}"
            request.name += f" {request.of}" if request.of else ""
        return request.name

    def active(self) -> dict[str, list[int]]:
        """Return the start and the deadline of each open wait. Naming one would affect replay."""
        found: dict[str, list[int]] = {}
        for wait in self.open:
            request = wait.request
            if request.name or request.kind != "timer":
                name = request.name or f"{OWN}{request.kind} -{wait.number} {request.of}"
                found[name] = [wait.began_ms, wait.until_ms]
        return found

    def is_over(self, wait: Wait) -> bool:
        return wait.left_s(self._now(), self._journal.now_ms()) <= 0

    def poll(self) -> tuple[list[Wait], list[Wait]]:
        """Return the waits that can end now, in order, and those whose deadline needs a row."""
        self.needs_poll = False
        now = self._now()
        now_ms = self._journal.now_ms()
        names = self._changed_names
        self._changed_names = {}
        with_mail = [
            wait
            for name in names
            if name in self._receivers
            for wait in islice(self._receivers[name], len(self.mailbox.of(name)))
            if not wait.is_queued
        ]
        due = dict.fromkeys(sorted(with_mail, key=lambda wait: wait.number))
        over = [*self._by_clock.take(now), *self._by_cluster_time.take(now_ms)]
        over.sort(key=lambda wait: (wait.left_s(now, now_ms), wait.number))
        due.update((wait, None) for wait in over if not wait.is_queued)
        unrecorded = {
            wait: None
            for wait in self._to_record.take(now)
            if not (wait in due or wait.is_queued or wait.is_recorded or wait.is_ephemeral)
        }
        self._set_timers(now)
        return list(due), sorted(unrecorded, key=lambda wait: wait.number)

    def _set_timers(self, now: float) -> None:
        self.stop()
        at = min(self._by_clock.first(), self._to_record.first())
        if at < math.inf:
            delay_s = max(0.001, at - now)
            self._timers.append(self._loop.call_later(delay_s, self.check, context=Context()))
        if (at_ms := self._by_cluster_time.first()) < math.inf:  # it can jump, after downtime
            self._timers.append(self._cluster_timers.call_at(int(at_ms), self.check))

    def check(self) -> None:
        """Have `poll` called soon."""
        self.needs_poll = True
        self._wake()

    def stop(self) -> None:
        while self._timers:
            self._timers.pop().cancel()

    def until_ms(self) -> int | None:
        """Return when the first wait ends, if there are waits and all of them are recorded."""
        if any(wait.is_queued or not wait.is_recorded for wait in self.open):
            return None
        return min((wait.until_ms for wait in self.open), default=None)
