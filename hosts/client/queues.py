"""Forwards the calls of `client.queue` to the `Jobs` of a host."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.core.errors import (
    NotFound,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    RemovedFromCluster,
    Stopped,
    StorageFailed,
    Unavailable,
    UsageError,
)
from quorate.core.machine.jobs.job_commands import Take
from quorate.hosts.client.subscriptions import wait_for
from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.queues.worker_messages import CALL_S, PutOptions, Report, View
from quorate.hosts.queues.workers import Workers
from quorate.hosts.workers.crash_gate import CrashGate

ANNOUNCE_S: Final = 20.0
"""How often the host is told that `take()` is still in use. See `consumers.KEPT_S`."""
ANNOUNCE_AGAIN_S: Final = 2.0


class RemoteJobs:
    """Provides the methods of `Jobs` that queues use."""

    def __init__(self, transport: RemoteTransport, gate: CrashGate) -> None:
        link = self._link = transport.link
        self.workers = Workers(transport, self, gate)
        self._announcing: asyncio.Task[None] | None = None
        self._is_outdated = asyncio.Event()
        self.workers.consumers.on_change = self._on_consumers_changed
        for name in ("retry", "cancel", "purge"):
            setattr(self, name, partial(link.change, f"jobs.{name}"))
        for name in ("page", "describe"):
            setattr(self, name, partial(link.read, f"jobs.{name}"))
        self.get = partial(link.read, "jobs.get")
        self.set_rules = partial(self._change, "jobs.set_rules")
        self.settle = partial(self._change, "jobs.report")
        self.ended = partial(wait_for, link, "jobs.ended")
        self.turn = partial(wait_for, link, "jobs.turn")

    def on_connected(self) -> None:
        self.workers.on_connected()
        if self._announcing is not None:
            self._on_consumers_changed()

    def _on_consumers_changed(self) -> None:
        self._is_outdated.set()
        if self._announcing is None and not (self._link.closed or self._link.forked):
            with suppress(UsageError):  # the caller gets this error from its own call
                self._link.own_loop.check()
                self._announcing = self._link.spawn(self._announce())

    async def _announce(self) -> None:
        """Keep the host informed of this client's consumers. Jobs do not depend on it."""
        registry = self.workers.consumers
        while True:
            self._is_outdated.clear()
            consumers = registry.consumers()
            again_s = ANNOUNCE_S if any(one.kind != "work" for one in consumers) else None
            try:
                rows = list(map(tuple, consumers))
                await self._link.read("jobs.announce", CALL_S, registry.process, rows)
            except Unavailable, Overloaded:
                again_s = ANNOUNCE_AGAIN_S
            except QuorateError:  # such as for a token that only reads
                again_s = None
            with suppress(TimeoutError):
                async with asyncio.timeout(again_s):
                    await self._is_outdated.wait()

    async def _change(self, name: str, left_s: float, *args: Any) -> Any:
        """Send a change. A host's failure must not end a worker, which can use another host."""
        try:
            return await self._link.change(name, left_s, *args)
        except (Stopped, RemovedFromCluster, StorageFailed) as error:
            self._link.check()
            raise OutcomeUnknown(f"{name}: {error}") from error

    async def put(
        self, left_s: float, queue: str, id_: str, data: bytes, options: PutOptions
    ) -> View | None:
        """See `Jobs.put`. The call `jobs.put` takes only the basic options."""
        if not options.is_basic:  # a single job that has no room raises `Overloaded`
            _, known = await self.put_many(left_s, queue, [(id_, data)], options)
            return known[0] if known else None
        basic = options.priority, options.delay_s, options.carried
        return await self._link.change("jobs.put", left_s, queue, id_, data, basic)

    async def put_many(
        self, left_s: float, queue: str, jobs: Sequence[tuple[str, bytes]], options: PutOptions
    ) -> tuple[int, list[View]]:
        """See `Jobs.put_many`. The host sends only the count if no ID was known."""
        answer = await self._link.change("jobs.put_many", left_s, queue, jobs, tuple(options))
        return (answer, []) if isinstance(answer, int) else answer

    @property
    def fresh_since(self) -> float:
        """See `Source.fresh_since`."""
        return self._link.fresh_since

    async def exchange(
        self, left_s: float, queue: str, reports: Sequence[Report], take: Take | None
    ) -> list[View]:
        """See `Jobs.exchange`."""
        jobs = await self._change(
            "jobs.exchange", left_s, queue, list(reports), take and tuple(take)
        )
        return [whole for job in jobs if (whole := await self._whole(left_s, queue, job))]

    async def _whole(self, left_s: float, queue: str, job: View) -> View | None:
        """Fetch a job that did not fit the answer. Return None if it is lost already."""
        if "data" in job:
            return job
        with suppress(NotFound):
            whole = await self.get(left_s, queue, job["id"])
            if (whole["status"], whole["token"]) == ("running", job["token"]):
                return whole
        return None
