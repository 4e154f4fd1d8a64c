"""Wait queues for store calls: for the local disk, and for other hosts' disks.

Each waiting call has one future, and futures are resolved in update order. Deadlines are enforced
by the host's periodic sweep, which is cheaper than one timer per call.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from quorate.core.errors import OutcomeUnknown, QuorateError
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.signals import NEVER, MakeFuture
from quorate.core.system.tasks import resolve, settle

_Waiting = tuple[int, "asyncio.Future[None]", float]
"""(sequence number, future, deadline)"""


class DurableQueue:
    """Calls that wait for this host's updates to reach its disk, in sequence order."""

    def __init__(self, make_future: MakeFuture, deadlines: Deadlines) -> None:
        self._make_future = make_future
        self._deadlines = deadlines
        self._queue: deque[_Waiting] = deque()
        self._earliest = NEVER
        self._ended: QuorateError | None = None
        self._late = 0
        deadlines.watch(self)

    def wait(self, seq: int, until: float) -> asyncio.Future[None]:
        """Return a future that completes when this host's updates up to `seq` are on disk.

        The future fails with `OutcomeUnknown` after the monotonic time `until`.
        """
        future = self._make_future()
        if self._ended is not None:
            future.set_exception(OutcomeUnknown(str(self._ended)))
            return future
        if not self._queue:
            self._deadlines.wake()
        self._queue.append((seq, future, until))
        if until < self._earliest:
            self._earliest = until
        return future

    def on_durable(self, seq: int) -> None:
        queue = self._queue
        while queue and queue[0][0] <= seq:
            resolve(queue.popleft()[1])
        if not queue:
            self._earliest = NEVER

    def on_sweep(self, now: float) -> bool:
        if now >= self._earliest:
            self._end_late(now)
        return bool(self._queue)

    def _end_late(self, now: float) -> None:
        for _, future, until in self._queue:
            if until <= now and not future.done():
                self._late += 1
                future.set_exception(
                    OutcomeUnknown(
                        "the deadline passed while the update waited for the disk of the host that "
                        "stores it: it is in memory and may become durable"
                    )
                )
        self._queue = deque(waiting for waiting in self._queue if not waiting[1].done())
        self._earliest = min((until for _, _, until in self._queue), default=NEVER)

    def end(self, error: QuorateError) -> None:
        """Fail all waiting calls with `OutcomeUnknown`, because the host is stopping."""
        self._ended = error
        for _, future, _ in self._queue:
            settle(future, OutcomeUnknown(f"the update may be durable: {error}"))
        self._queue.clear()

    def statistics(self) -> dict[str, object]:
        return {"waiting": len(self._queue), "late_total": self._late}


class _ReplicationWaiter(NamedTuple):
    seq: int
    enough: Callable[[], bool]
    future: asyncio.Future[bool]
    until: float


class ReplicationWaitQueue:
    """Calls that wait for this host's updates to reach other hosts' disks."""

    def __init__(self, make_future: MakeFuture, deadlines: Deadlines) -> None:
        self._make_future = make_future
        self._deadlines = deadlines
        self._queue: deque[_ReplicationWaiter] = deque()
        deadlines.watch(self)

    def wait(self, seq: int, enough: Callable[[], bool], until: float) -> asyncio.Future[bool]:
        """Return a future for True once `enough()` holds, or False after the deadline `until`.

        Calls must be made in sequence order.
        """
        future = self._make_future()
        if not self._queue:
            self._deadlines.wake()
        self._queue.append(_ReplicationWaiter(seq, enough, future, until))
        return future

    def on_held(self, upto: int) -> None:
        queue = self._queue
        unfinished: list[_ReplicationWaiter] = []
        while queue and queue[0].seq <= upto:
            waiting = queue.popleft()
            if waiting.future.done():
                continue
            if waiting.enough():
                waiting.future.set_result(True)
            else:
                unfinished.append(waiting)
        queue.extendleft(reversed(unfinished))

    def on_sweep(self, now: float) -> bool:
        queue = self._queue
        if any(waiting.until <= now for waiting in queue):
            for waiting in queue:
                if waiting.until <= now:
                    resolve(waiting.future, waiting.enough())
            self._queue = deque(waiting for waiting in queue if not waiting.future.done())
        return bool(self._queue)

    def end(self) -> None:
        """Resolve all waiting calls with their current result, because the host is stopping."""
        for waiting in self._queue:
            resolve(waiting.future, waiting.enough())
        self._queue.clear()

    def statistics(self) -> dict[str, object]:
        return {"waiting": len(self._queue)}
