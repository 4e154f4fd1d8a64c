"""Combines the calls that one host makes in one iteration of its event loop into few commands."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, Generic, TypeVar

from quorate.core.group.loop_guard import OwnLoop
from quorate.core.machine.jobs.job_commands import JOBS_MAX

T = TypeVar("T")
R = TypeVar("R")
BATCH_BYTES_MAX: Final = 128 * 1024
"""A larger command would save nothing, and hold up other writes on a slow link."""
TIMEOUT_STEP_S: Final = 0.05
"""Calls share a command, and so a deadline, only if their timeouts differ by less than this."""


class _Batch(Generic[T, R]):
    def __init__(self, left_s: float) -> None:
        self.left_s = left_s
        self.size_bytes = 0
        self.calls: dict[asyncio.Future[R | None], T] = {}
        self.task: asyncio.Task[None] | None = None


class Batches(Generic[T, R]):
    """Collects items by queue.

    Args:
        loop: The host's event loop.
        send: Commits the items of one queue within a timeout, and returns an outcome, by
            position, for each that was not simply accepted.
    """

    def __init__(
        self, loop: OwnLoop, send: Callable[[float, str, list[T]], Awaitable[Mapping[int, R]]]
    ) -> None:
        self._loop, self._send = loop, send
        self._open: dict[tuple[str, int], _Batch[T, R]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def add(self, left_s: float, queue: str, item: T, size_bytes: int) -> R | None:
        """Commit an item, which must be valid. Return its outcome, or None if it was accepted."""
        answer, key = self._loop.create_future(), (queue, round(left_s / TIMEOUT_STEP_S))
        batch = self._open.get(key)
        if (
            batch is None
            or len(batch.calls) == JOBS_MAX
            or batch.size_bytes + size_bytes > BATCH_BYTES_MAX
        ):
            batch = self._open[key] = _Batch(left_s)
            task = self._loop.create_task(self._run(key, batch), f"queue {queue}")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        elif left_s > batch.left_s:
            batch.left_s = left_s
        batch.calls[answer] = item
        batch.size_bytes += size_bytes
        try:
            return await answer
        except asyncio.CancelledError:
            del batch.calls[answer]
            if batch.task is not None and not batch.calls:
                batch.task.cancel()  # which withdraws a command that was not sent yet
            raise

    async def _run(self, key: tuple[str, int], batch: _Batch[T, R]) -> None:
        if self._open.get(key) is batch:
            del self._open[key]
        batch.task = asyncio.current_task()
        answers = [answer for answer in batch.calls if not answer.done()]
        if not answers:
            return
        try:
            unusual = await self._send(batch.left_s, key[0], [batch.calls[one] for one in answers])
        except Exception as error:
            for answer in answers:
                if not answer.done():  # a copy, because each caller adds its own request ID
                    answer.set_exception(copy.copy(error))
        except asyncio.CancelledError:
            for answer in answers:
                answer.cancel()
            raise
        else:
            for at, answer in enumerate(answers):
                if not answer.done():
                    answer.set_result(unusual.get(at))
