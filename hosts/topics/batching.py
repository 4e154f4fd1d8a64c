"""Gathers the messages that one host publishes concurrently, so that they are written together.

The messages of one topic that arrive in one event loop iteration with the same options share one
write. Writes start in the order of their messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from copy import copy
from typing import Any, Final

from quorate.consistency.store.keyspace import UpdateRequest
from quorate.consistency.store.receipts import Receipt, new_receipt, new_version
from quorate.core.errors import QuorateError
from quorate.core.group.loop_guard import OwnLoop
from quorate.core.tracing import Carried
from quorate.hosts.topics import rows

PACK_BYTES: Final = 64 * 1024
"""Messages are written together up to this size of their values."""
DEADLINES_APART_S: Final = 0.02
"""Messages share the latest of their deadlines if those differ by less than this."""

Draft = tuple[str, bytes, Carried]
"""(subject, encoded value, trace context)"""
Write = Callable[[str, list[Draft], UpdateRequest], Awaitable[Receipt]]
"""Writes messages to a topic, and returns the receipt of the first."""


class MessageBatch:
    """The messages of one write."""

    __slots__ = ("callers", "drafts", "first_until", "size_bytes", "task", "until", "wanted")

    def __init__(self, wanted: UpdateRequest) -> None:
        self.wanted, self.first_until, self.until = wanted, wanted.until, wanted.until
        self.drafts: dict[asyncio.Future[Receipt], Draft] = {}
        self.size_bytes = self.callers = 0
        self.task: asyncio.Task[None] | None = None


class Gatherer:
    """Gathers the messages of one host, and passes them to `write`."""

    def __init__(self, loop: OwnLoop, write: Write) -> None:
        self._loop, self._write = loop, write
        self._open: dict[str, MessageBatch] = {}
        self._running: set[asyncio.Task[None]] = set()

    def is_waiting(self, topic: str) -> bool:
        """Return whether a write to the topic is about to start, which others must not overtake."""
        return topic in self._open

    async def publish(
        self, topic: str, draft: Draft, wanted: UpdateRequest, *, alone: bool
    ) -> Receipt:
        """Write a message together with others, unless it must be `alone`."""
        future, one, until = self._loop.create_future(), self._open.get(topic), wanted.until
        size_bytes = PACK_BYTES + 1 if alone else len(draft[1])
        if draft[2]:
            size_bytes += sum(map(len, draft[2].get("v", {}).values()))
        if (
            one is None
            or one.callers == rows.SLOTS
            or one.size_bytes + size_bytes > PACK_BYTES
            or one.wanted.level != wanted.level
            or one.wanted[2:] != wanted[2:]
            or abs(until - one.first_until) > DEADLINES_APART_S / 2
        ):
            one = self._open[topic] = MessageBatch(wanted)
            task = self._loop.create_task(self._run(topic, one), "publish")
            self._running.add(task)
            task.add_done_callback(self._running.discard)
        one.drafts[future] = draft
        one.callers += 1
        one.size_bytes += size_bytes
        if until > one.until:
            one.until = until
        try:
            return await future
        except asyncio.CancelledError:
            one.drafts.pop(future, None)
            if one.task is not None and not one.drafts:
                one.task.cancel()  # which withdraws a command that was not sent yet
            raise

    async def _run(self, topic: str, one: MessageBatch) -> None:
        if self._open.get(topic) is one:
            del self._open[topic]
        one.task = asyncio.current_task()
        futures = [future for future in one.drafts if not future.cancelled()]
        try:
            if futures:
                drafts = [*map(one.drafts.__getitem__, futures)]
                first = await self._write(topic, drafts, one.wanted._replace(until=one.until))
                _answer(futures, first)
        except asyncio.CancelledError:
            for future in futures:
                future.cancel()
            raise
        except Exception as error:
            for future in futures:
                if not future.done():
                    is_shared = len(futures) > 1 and isinstance(error, QuorateError)
                    future.set_exception(copy(error) if is_shared else error)


def _answer(futures: list[asyncio.Future[Receipt]], first: Receipt) -> None:
    """Give each caller its receipt. The messages have consecutive sequence numbers."""
    fields: list[Any] = list(first)
    actor, first_seq, stamp = first.version
    for seq, future in enumerate(futures, first_seq):
        if not future.done():
            fields[2] = new_version((actor, seq, stamp))
            future.set_result(new_receipt(tuple(fields)))
