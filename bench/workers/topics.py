"""Benchmark commands that publish messages or run jobs.

Loads use the public API with its defaults. `placed` reports how much longer the published messages
take to get their positions.
"""

import asyncio
import os
import time
from collections.abc import Awaitable
from typing import Any

from quorate.bench.load.closed_loop import answer_load
from quorate.bench.workers.kv_commands import HostCommands
from quorate.chaos.process.worker import Command

CALL_TIMEOUT_S = 60.0
POLL_S = 0.01
QUEUE = "bench"
JOBS_PER_WORKER = 64


async def _nothing(given: bytes) -> None:
    return None


class TopicCommands(HostCommands):
    """The commands for topics and queues."""

    _worker: asyncio.Task[None] | None = None

    async def publish_load(self, command: Command) -> dict[str, Any]:
        """Run a closed loop of publishes at `level`."""
        level, value = command["level"], os.urandom(command["value_bytes"])
        topic = self.host.topic("bench")
        session = self.host.session() if level == "session" else None

        def publish(n: int) -> Awaitable[object]:
            return topic.publish(
                "subject", value, consistency=level, session=session, timeout=CALL_TIMEOUT_S
            )

        await publish(0)
        return await answer_load(publish, command)

    async def start_worker(self, command: Command) -> None:
        """Start this host's worker for the queue that all hosts share, unless it is running."""
        if self._worker is None:
            queue: Any = self.host.queue(QUEUE)
            self._worker = asyncio.create_task(queue.work(_nothing, concurrency=JOBS_PER_WORKER))

    async def job_load(self, command: Command) -> dict[str, Any]:
        """Run a closed loop of jobs. Each caller waits for the result of its job."""
        queue: Any = self.host.queue(QUEUE)
        value = os.urandom(command["value_bytes"])

        async def job(n: int) -> None:
            await (await queue.put(value, timeout=CALL_TIMEOUT_S))

        return await answer_load(job, command)

    async def placed(self, command: Command) -> float:
        """Wait until every message on this host has its position, and return the seconds."""
        began, topics = time.monotonic(), self.host.runtime.topics
        while topics.statistics()["without_position"]:  # noqa: ASYNC110 - nothing tells it
            await asyncio.sleep(POLL_S)
        return time.monotonic() - began
