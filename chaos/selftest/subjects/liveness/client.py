"""The application that runs on each host of a liveness seed, through the public API only."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import quorate
from quorate.chaos.selftest.subjects.liveness.configuration import LARGE_VALUE_BYTES
from quorate.core.coordination.locks import Lock

LONG_WORK_S = 3600.0
"""The length of a step and a job that are in progress throughout the run."""
LONG_JOB = "long"
RETRY_S = 0.2


class Client:
    """Holds a lock, an agent, a step and a job on one host, and makes the checked calls.

    Args:
        host: The host that the application runs on.
        on_activated: Called with the name of each agent that is activated on this host.
    """

    def __init__(self, host: quorate.Host, on_activated: Callable[[str], object]) -> None:
        class Worker(quorate.Agent):
            kind = "liveness.Worker"

            async def on_activate(self) -> None:
                on_activated(self.name)

            async def write(self, value: str) -> str:
                await self.state.put("last", value, consistency="strong")
                return self.host_id

            @quorate.durable
            async def run(self, seconds: float) -> None:
                await quorate.step("work", _work, seconds)

        host.agents.register(Worker)
        self._host, self._worker = host, Worker
        self.lock: Lock | None = None
        """The lock that this host holds throughout the run."""
        self.is_set_up = False

    @property
    def is_stalled(self) -> bool:
        """Whether the host has given up its work because it cannot keep up."""
        return bool(self._host.runtime.group.stalled)

    async def set_up(self) -> None:
        """Take the lock, and start the agent, step and job that the host must keep."""
        host = self._host
        await host.agents.ready(30)
        lock = host.lock(f"held-{host.id}")
        await asyncio.gather(
            lock.acquire(),
            host.agents.start(self._worker, host.id, hints={"host": host.id}),
            self._queue(host.id).put(LONG_WORK_S, request_id=LONG_JOB),
            host.store("data", consistency="eventual").put(host.id, 0),
        )
        await host.runs.start(self._agent(host.id).run(LONG_WORK_S))
        self.lock, self.is_set_up = lock, True

    async def work_on_jobs(self) -> None:
        """Process the jobs of this host's queue until the host stops."""
        with suppress(quorate.Stopped):
            await self._queue(self._host.id).work(_work, concurrency=8)

    async def contend(self, holder: str) -> None:
        """Wait for the lock of the host `holder` and keep it, to provoke a second holder."""
        await _until_done(lambda: self._host.lock(f"held-{holder}").acquire())

    async def write_large_value(self, key: str) -> None:
        """Write one large value. It may be refused, because the links are full."""
        try:
            await self._host.kv.put(key, bytes(LARGE_VALUE_BYTES))
        except quorate.Unavailable:
            await asyncio.sleep(RETRY_S)

    async def call(self, operation: str, target: str, name: str, timeout_s: float) -> None:
        """Make one call.

        Args:
            operation: One of `checker.OPERATIONS`.
            target: The host whose agent or queue is used.
            name: A name that no other call uses.
            timeout_s: The timeout of a key's write and read. Other calls have the default timeout.

        Raises:
            QuorateError: The call failed.
        """
        host = self._host
        if operation == "key":
            await host.kv.put(name, 1, timeout=timeout_s)
            await host.kv.get(name, timeout=timeout_s)
        elif operation == "store":
            await host.store("data", consistency="eventual").put(name, 1)
            await host.store("data", consistency="eventual").get(name)
        elif operation == "strong store":
            await host.store("data", consistency="eventual").put(name, 1, consistency="strong")
            await host.store("data", consistency="eventual").get(name, level="linearizable")
        elif operation == "lock":
            async with host.lock(name):
                pass
        elif operation == "agent":
            await self._agent(target).write(name)
        elif operation == "step":
            await (await host.runs.start(self._agent(target).run(0)))
        else:
            await (await self._queue(target).put(0))

    async def failed_attempts(self) -> int:
        """Return how many attempts of this host's long job were counted as failed."""
        jobs = self._queue(self._host.id)
        return (await _until_done(lambda: jobs.get(LONG_JOB))).attempts

    async def take_new_work(self) -> None:
        """Return once this host is ready, and has run a new agent and a job."""
        host, attempt = self._host, 0

        async def place_agent() -> None:
            nonlocal attempt
            attempt += 1
            name = f"new-{host.id}-{attempt}"
            await host.agents.start(self._worker, name, hints={"host": host.id})
            if await self._agent(name).write(name) != host.id:
                raise quorate.Unavailable(f"agent {name} was placed on another host")

        await _until_done(host.ready)
        await _until_done(place_agent)
        await _until_done(lambda: self.call("job", host.id, "", 0))

    def _agent(self, name: str) -> Any:
        return self._host.agents.get(self._worker, name)

    def _queue(self, host_id: str) -> quorate.Queue[float]:
        return self._host.queue(f"jobs-{host_id}")


async def _work(seconds: float) -> None:
    await asyncio.sleep(seconds)


async def _until_done(call: Callable[[], Awaitable[Any]]) -> Any:
    """Retry `call` until it succeeds. The simulator's healing deadline bounds the wait."""
    while True:
        with suppress(quorate.QuorateError):
            return await call()
        await asyncio.sleep(RETRY_S)
