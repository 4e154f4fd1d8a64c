"""Receives messages on the link's event loop, and hands them to Celery's thread.

Invariant: a job is completed only by an acknowledgement or a final rejection. Until then
`Queue.work` renews its lease, and a consumer that closes hands it back.
"""

from __future__ import annotations

import asyncio
import logging
import selectors
import socket
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, Literal, NamedTuple

import quorate
from quorate.hosts.adapters.celery.link import Link
from quorate.hosts.queues.capacity import Capacity  # tidy-ok: a limit across queues
from quorate.hosts.queues.handler_runner import How, JobStage, Limits  # tidy-ok: needs the Job
from quorate.hosts.queues.queue import work_for_adapter  # tidy-ok: a limit across queues

log = logging.getLogger("quorate.celery")

PREFETCH_JOBS_MAX: Final = 1024
RESIZE_S: Final = 1.0
"""How long a new prefetch count must last. Celery raises it briefly for each task with an ETA."""
UNTIL_ACKNOWLEDGED_S: Final = 365 * 86400.0
"""The grace period of `work`: a cancelled consumer keeps the jobs that it has delivered."""
Verdict = Literal["done", "requeue", "recover", "release"]
REPORTS: Final[dict[Verdict, How]] = {
    "done": ("finish", None),
    "requeue": ("fail", "the worker rejected the task, or lost the process that ran it"),
    "recover": ("decline", "the consumer closed without acknowledging the task"),
    "release": ("release", 0),
}
"""Only "requeue" counts as an attempt. It and "recover" mark the task as redelivered."""


class Delivery(NamedTuple):
    """A message for a consumer. `verdict` is None if the message needs no acknowledgement."""

    consumer_tag: str
    source: Any
    """The job, or the value of a broadcast."""
    verdict: asyncio.Future[Verdict] | None
    queue: str = ""


def decide(verdict: asyncio.Future[Verdict], how: Verdict) -> None:
    """End the handler that holds a job, unless it has ended. Call it on the loop."""
    if not verdict.done():
        verdict.set_result(how)


class Inbox:
    """Passes deliveries between threads. Its socket is readable while it has any."""

    def __init__(self) -> None:
        self._items: deque[Delivery | Exception] = deque()
        self.socket, self._bell = socket.socketpair()
        self.socket.setblocking(False)
        self._has_rung = False

    @property
    def is_empty(self) -> bool:
        return not self._items

    def put(self, item: Delivery | Exception) -> None:
        self._items.append(item)
        self._ring()

    def _ring(self) -> None:
        if not self._has_rung:
            self._has_rung = True
            with suppress(OSError):  # the connection has closed
                self._bell.send(b"!")

    def get(self) -> Delivery | None:
        """Return the next delivery, if there is one, or raise the error of a consumer."""
        item = self._items.popleft() if self._items else None
        if not self._items:
            with suppress(BlockingIOError):
                self.socket.recv(64)
            self._has_rung = False
            if self._items:
                self._ring()
        if isinstance(item, Exception):
            raise item
        return item

    def wait(self, timeout_s: float | None) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(self.socket, selectors.EVENT_READ)
            selector.select(timeout_s)

    def close(self) -> None:
        self.socket.close()
        self._bell.close()

    def report(self, task: asyncio.Task[Any]) -> None:
        """Pass on the error that ended a consumer's task."""
        if not task.cancelled() and isinstance(error := task.exception(), Exception):
            self.put(error)


class JobConsumer:
    """Holds one queue's jobs within its channel's capacity. Call its methods on the loop."""

    def __init__(
        self, link: Link, queue: quorate.Queue[Any], inbox: Inbox, tag: str, capacity: Capacity
    ) -> None:
        self._capacity = capacity
        self._link, self._queue, self._inbox, self._tag = link, queue, inbox, tag
        self._workers: dict[asyncio.Task[None], int] = {}
        """The `work` calls that take jobs, with their concurrency."""
        self._ending: set[asyncio.Task[None]] = set()
        self._held: set[asyncio.Future[Verdict]] = set()
        self._resizing: asyncio.TimerHandle | None = None
        self._is_cancelled = False

    def start(self, prefetch: int) -> None:
        self._link.on_exit.add(self.close)
        self._resize(prefetch)

    def set_prefetch(self, prefetch: int) -> None:
        if self._resizing is not None:
            self._resizing.cancel()
        self._resizing = asyncio.get_running_loop().call_later(RESIZE_S, self._resize, prefetch)

    def _resize(self, prefetch: int) -> None:
        slots = 0 if self._is_cancelled else min(prefetch or PREFETCH_JOBS_MAX, PREFETCH_JOBS_MAX)
        self._capacity.limit = slots or self._capacity.limit
        while sum(self._workers.values()) > slots:
            task, _ = self._workers.popitem()
            task.cancel()
            self._ending.add(task)
            task.add_done_callback(self._ending.discard)
        if more := slots - sum(self._workers.values()):
            limits = Limits(self._link.address.ttl, None, UNTIL_ACKNOWLEDGED_S, self._capacity)
            work = work_for_adapter(self._queue, JobStage(self._hold), more, limits)
            task = self._link.spawn(work)
            task.add_done_callback(self._inbox.report)
            self._workers[task] = more

    async def _hold(self, job: Any) -> How:
        if self._is_cancelled:
            return REPORTS["release"]
        verdict: asyncio.Future[Verdict] = asyncio.get_running_loop().create_future()
        self._held.add(verdict)
        self._inbox.put(Delivery(self._tag, job, verdict, self._queue.name))
        if not self._capacity.free:  # finished tasks must not keep new ones out
            self._link.flush_later()
        try:
            return REPORTS[await verdict]
        finally:
            self._held.discard(verdict)

    def cancel(self) -> None:
        """Take no more jobs. Those that were delivered can still be acknowledged."""
        self._is_cancelled = True
        self._resize(0)

    def close(self) -> set[asyncio.Task[None]]:
        """Hand back all jobs. Return the tasks that end when the cluster has confirmed that."""
        self._link.on_exit.discard(self.close)
        self.cancel()
        for verdict in self._held:
            decide(verdict, "recover")
        return set(self._ending)


class Subscription:
    """A temporary queue, which exists only in its consumer's process as watches of topics."""

    def __init__(self) -> None:
        self.watches: dict[str, quorate.TopicWatch[Any]] = {}
        """By exchange."""
        self._tasks: list[asyncio.Task[None]] = []

    def start(self, inbox: Inbox, tag: str, is_bound: Callable[[str, str], bool]) -> None:
        """Deliver the messages for whose exchange and routing key `is_bound` returns True."""

        async def deliver(exchange: str, watch: quorate.TopicWatch[Any]) -> None:
            while True:
                try:
                    routing_key, value = (await anext(watch)).value
                except quorate.Compacted:
                    log.warning("messages of exchange %r expired before they were read", exchange)
                    continue
                if is_bound(exchange, routing_key):
                    inbox.put(Delivery(tag, value, None))

        self.cancel()
        self._tasks = [asyncio.create_task(deliver(*one)) for one in list(self.watches.items())]
        for task in self._tasks:
            task.add_done_callback(inbox.report)

    def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()
        self._tasks = []
