"""Receives messages on the link's event loop, and hands them to Celery's thread.

Invariant: a job is completed only by an acknowledgement or a final rejection. Until then
`Queue.work` renews its lease, and a consumer that closes hands it back unless its task is still
in the pool.
"""

import asyncio
import selectors
import socket
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Literal, NamedTuple

import quorate
from quorate.hosts.adapters.celery.client_connection import Link, log
from quorate.hosts.adapters.celery.start_records import dead_letter_started, finish_started
from quorate.hosts.queues import broker_api  # tidy-ok: a broker needs more than Queue offers

PREFETCH_JOBS_MAX: Final = 1024
RESIZE_S: Final = 1.0
"""How long a new prefetch count must last. Celery raises it briefly for each task with an ETA."""
REJECTED: Final = "the worker rejected the task, or lost the process that ran it"
Verdict = Literal["finish", "fail", "release", "ended", "died"]
"""The report on a job. "fail" counts as an attempt, and marks the task as redelivered. "ended" and
"died" finish or dead-letter a job that has a start record."""


class Delivery(NamedTuple):
    """A message for a consumer: a job with its verdict and its queue, or a broadcast."""

    consumer_tag: str
    job: quorate.Job[Any] | None = None
    verdict: asyncio.Future[Verdict] | None = None
    queue: str = ""
    broadcast: Any = None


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


@dataclass(eq=False, repr=False)
class JobConsumer:
    """Holds one queue's jobs within its channel's capacity. Call its methods on the loop."""

    _link: Link
    _queue: quorate.Queue[Any]
    _inbox: Inbox
    _tag: str
    _capacity: broker_api.Capacity

    def __post_init__(self) -> None:
        self._workers: dict[asyncio.Task[None], int] = {}
        """The `work` calls that take jobs, with their concurrency."""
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
        if self._is_cancelled:
            return
        self._capacity.limit = min(prefetch or PREFETCH_JOBS_MAX, PREFETCH_JOBS_MAX)
        self._capacity.wake_next()
        # The capacity keeps spare slots idle, so none has to end.
        if (more := self._capacity.limit - sum(self._workers.values())) > 0:
            ttl_s = self._link.address.ttl
            work = broker_api.hold_jobs(self._queue, self._hold, more, ttl_s, self._capacity)
            task = self._link.spawn(work)
            task.add_done_callback(self._inbox.report)
            self._workers[task] = more

    async def _hold(self, job: Any) -> broker_api.Verdict:
        if self._is_cancelled:
            return "release", None
        verdict: asyncio.Future[Verdict] = asyncio.get_running_loop().create_future()
        self._held.add(verdict)
        self._inbox.put(Delivery(self._tag, job, verdict, self._queue.name))
        if not self._capacity.free:  # finished tasks must not keep new ones out
            self._link.flush_later()
        try:
            how = await verdict
        finally:
            self._held.discard(verdict)
        if how == "ended":
            await finish_started(self._link, self._queue, job)
            return "finish", None
        if how == "died":
            await dead_letter_started(self._link, self._queue, job)
            return "release", None
        return how, REJECTED if how == "fail" else None

    def cancel(self) -> None:
        """Take no more jobs. Those that were delivered can still be acknowledged."""
        if not self._is_cancelled:  # a second cancellation would end the grace period
            for task in self._workers:
                task.cancel()
        self._is_cancelled = True

    def close(self, kept: Collection[asyncio.Future[Verdict]] = ()) -> set[asyncio.Task[None]]:
        """Hand back all jobs but the `kept` ones, which wait for their verdict or for the exit.

        Returns:
            If none is kept, the tasks that end when the cluster has confirmed that.
        """
        self.cancel()
        for verdict in self._held.difference(kept):
            decide(verdict, "release")
        if self._held.isdisjoint(kept):
            self._link.on_exit.discard(self.close)
            return set(self._workers)
        ended = asyncio.gather(*self._workers, return_exceptions=True)
        ended.add_done_callback(lambda _: self._link.on_exit.discard(self.close))
        return set()


class Subscription:
    """A temporary queue, which exists only in its consumer's process as watches of topics."""

    def __init__(self, link: Link) -> None:
        self._link = link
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
                    if isinstance(value, str):  # the key of a large message
                        value = await self._link.persist(partial(self._link.kv.get, value))
                    inbox.put(Delivery(tag, broadcast=value))

        self.cancel()
        self._tasks = [asyncio.create_task(deliver(*one)) for one in list(self.watches.items())]
        for task in self._tasks:
            task.add_done_callback(inbox.report)

    def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()
        self._tasks = []
