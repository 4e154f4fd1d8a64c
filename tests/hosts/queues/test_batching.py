"""The batcher that queues and topics share."""

import asyncio

import pytest

from quorate.core.group.loop_guard import LoopGuard
from quorate.hosts.model.batching import Batcher, BatchLimits


class EagerLoop(LoopGuard):
    """Runs a task at once, as the eager task factory of Python 3.12 does."""

    def create_task(self, work, name):
        with pytest.raises(StopIteration):
            work.send(None)
        return self.create_future()


async def test_a_batch_whose_task_starts_eagerly_is_written():
    async def write(key, items, limit_s):
        return [2 * item for item in items]

    batcher = Batcher(EagerLoop(asyncio.get_running_loop(), "a"), write, BatchLimits(8, 8, 1))
    async with asyncio.timeout(1):
        assert await batcher.add("queue", 21, 1, 1.0) == 42
