"""Combines the calls that one host makes in one iteration of its event loop into few writes.

Invariant: the writes of one key start in the order of their calls.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from copy import copy
from typing import NamedTuple

from quorate.core.errors import QuorateError
from quorate.core.group.loop_guard import LoopGuard
from quorate.core.group.task_set import TaskSet
from quorate.core.system.fence import Fence, batch_key, current_fence, write_in_flight


class BatchLimits(NamedTuple):
    """When a call starts a new batch."""

    items_max: int
    bytes_max: int
    spread_max_s: float
    """How far a call's time limit may be from that of the batch's first call."""


class _Batch[T, R]:
    def __init__(self, limit_s: float, options: object, fence: Fence | None) -> None:
        self.first_limit_s = self.limit_s = limit_s
        self.options = options
        self.fence = fence
        self.size_bytes = 0
        self.calls: dict[asyncio.Future[R], T] = {}
        self.task: asyncio.Task[None] | None = None


class Batcher[K, T, R]:
    """Collects items by key.

    Args:
        loop: The host's event loop.
        write: Takes a key, its items and the largest of their time limits, and returns a result
            for each item.
        limits: The limits of one batch.
    """

    def __init__(
        self,
        loop: LoopGuard,
        write: Callable[[K, list[T], float], Awaitable[Iterable[R]]],
        limits: BatchLimits,
    ) -> None:
        self._loop, self._write, self._limits = loop, write, limits
        self._open: dict[K, _Batch[T, R]] = {}
        self._tasks = TaskSet(loop, "batched write")

    def is_waiting(self, key: K) -> bool:
        """Return whether a write of the key is about to start, which others must not overtake."""
        return key in self._open

    async def add(
        self, key: K, item: T, size_bytes: int, limit_s: float, options: object = None
    ) -> R:
        """Write an item together with others that have equal `options` and the same fence.

        Returns the item's result. The item must be valid, because an error fails its whole batch.
        `limit_s` is a timeout or a deadline, whichever `write` expects.
        """
        fence = current_fence.get()
        if fence is not None and fence.pinned is None:
            with write_in_flight():
                return await self.add(key, item, size_bytes, limit_s, options)
        options = options if fence is None else (options, batch_key(fence))
        future, limits = self._loop.create_future(), self._limits
        batch = self._open.get(key)
        if (
            batch is None
            or len(batch.calls) == limits.items_max
            or batch.size_bytes + size_bytes > limits.bytes_max
            or batch.options != options
            or abs(limit_s - batch.first_limit_s) > limits.spread_max_s
        ):
            batch = self._open[key] = _Batch(limit_s, options, fence)
            self._tasks.spawn(self._run(key, batch))
        elif limit_s > batch.limit_s:
            batch.limit_s = limit_s
        batch.calls[future] = item
        batch.size_bytes += size_bytes
        try:
            return await future
        except asyncio.CancelledError:
            del batch.calls[future]
            if batch.task is not None and not batch.calls:
                batch.task.cancel()  # which withdraws a command that was not sent yet
            raise

    async def _run(self, key: K, batch: _Batch[T, R]) -> None:
        if self._open.get(key) is batch:
            del self._open[key]
        batch.task = asyncio.current_task()
        current_fence.set(batch.fence)
        futures = [future for future in batch.calls if not future.done()]
        if not futures:
            return
        try:
            items = [batch.calls[future] for future in futures]
            results = await self._write(key, items, batch.limit_s)
            for future, result in zip(futures, results, strict=True):
                if not future.done():
                    future.set_result(result)
        except Exception as error:
            # Each caller adds its own request ID to the error, so callers cannot share one.
            is_shared = len(futures) > 1 and isinstance(error, QuorateError)
            for future in futures:
                if not future.done():
                    future.set_exception(copy(error) if is_shared else error)
        except asyncio.CancelledError:
            for future in futures:
                future.cancel()
            raise
