"""Forwards the calls of `client.queue` to the `Jobs` of a host."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.core.errors import (
    JobLost,
    NotCommitted,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    RemovedFromCluster,
    Stopped,
    StorageFailed,
    Unavailable,
    Unsupported,
    UsageError,
)
from quorate.core.group.crash_suspect_lock import CrashIsolation
from quorate.core.machine.jobs import job_commands
from quorate.core.machine.jobs.job_commands import Take
from quorate.core.machine.jobs.job_rows import Verb
from quorate.hosts.client.subscriptions import wait_for
from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.queues.worker_messages import CALL_S, PutOptions, Report, Turn, View, put_outcome
from quorate.hosts.queues.workers import Workers

log = logging.getLogger("quorate.queues")

OLD_HOST_S: Final = 1.0
"""The longest wait before a job is handed back to a host of an earlier release, which ignores the
delay."""
OLD_TAKE_S: Final = 0.25
"""How long one request waits for a job on such a host. Results wait for that request."""
OLD_TAKES_MAX: Final = 32
"""How many jobs are requested from such a host at once."""
ANNOUNCE_S: Final = 20.0
"""How often the host is told that `take()` is still in use. See `consumers.KEPT_S`."""
ANNOUNCE_AGAIN_S: Final = 2.0


def _too_old(what: str) -> NotCommitted:
    return NotCommitted(
        f"{what} needs a release that supports it, and this client's host runs an earlier one: "
        "upgrade the hosts, and repeat the call. Nothing was changed"
    )


class RemoteJobs:
    """Provides the methods of `Jobs` that queues use."""

    def __init__(self, transport: RemoteTransport, suspects: CrashIsolation | None = None) -> None:
        link = self._link = transport.link
        self._old: object = False
        """The last connection to a host whose release does not support `exchange`."""
        self.workers = Workers(transport, self, suspects)
        self._announcing: asyncio.Task[None] | None = None
        self._is_outdated = asyncio.Event()
        self.workers.consumers.on_change = self._on_consumers_changed
        for name in ("retry", "cancel"):
            setattr(self, name, partial(link.change, f"jobs.{name}"))
        for name in ("page", "describe"):
            setattr(self, name, partial(link.read, f"jobs.{name}"))
        self.ended = partial(wait_for, link, "jobs.ended")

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
            except (Unavailable, Overloaded):
                again_s = ANNOUNCE_AGAIN_S
            except QuorateError:  # a host of an earlier release, or a token that only reads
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

    async def set_rules(self, left_s: float, queue: str, rules: dict[str, Any]) -> int:
        """See `Jobs.set_rules`. A host of an earlier release cannot store `Retry.on`."""
        try:
            return await self._change("jobs.set_rules", left_s, queue, rules) or 0
        except Unsupported:
            known = {key: one for key, one in rules.items() if key not in ("on", "stages_on")}
            if known.get("key_limit"):
                raise _too_old("key_limit=") from None
            known.pop("key_limit", None)  # such a host has no limit
            if known == rules:
                raise
            await self._change("jobs.set_rules", left_s, queue, known)
            if rules.keys() & {"on", "stages_on"}:
                log.warning(
                    "queue %r: the host runs an earlier release and cannot store Retry(on=); pass "
                    "the same retry= to every worker",
                    queue,
                )
            return 0

    async def put(
        self, left_s: float, queue: str, id_: str, data: bytes, options: PutOptions
    ) -> View | None:
        """See `Jobs.put`. Every release has `jobs.put`, which takes only the basic options."""
        if not options.is_basic or (options.declared and not self._is_old()):
            try:  # a single job that has no room raises `Overloaded`
                sent = queue, [(id_, data)], tuple(options)
                _, known = put_outcome(await self._link.change("jobs.put_many", left_s, *sent))
                return known[0] if known else None
            except Unsupported:
                self._old = self._link.connection
            if not options.is_basic:
                raise _too_old("a job with key= or expires=")
        basic = options.priority, options.delay_s, options.carried
        return await self._link.change("jobs.put", left_s, queue, id_, data, basic)

    async def put_many(
        self, left_s: float, queue: str, jobs: Sequence[tuple[str, bytes]], options: PutOptions
    ) -> int | tuple[int, list[View]]:
        return await self._new_call(
            "put_many()", "jobs.put_many", left_s, queue, jobs, tuple(options)
        )

    async def purge(self, left_s: float, queue: str, status: str, after: Any, delete: bool) -> Any:
        what = "delete()" if delete else "purge()"
        return await self._new_call(what, "jobs.purge", left_s, queue, status, after, delete)

    async def _new_call(self, what: str, name: str, left_s: float, *args: Any) -> Any:
        """Send a change that hosts of earlier releases lack. They cause `NotCommitted`."""
        try:
            return await self._link.change(name, left_s, *args)
        except Unsupported:
            self._old = self._link.connection
        raise _too_old(what)

    async def get(self, left_s: float, queue: str, id_: str) -> View:
        return await self._link.read("jobs.get", left_s, queue, id_)

    def _is_old(self) -> bool:
        return self._old is self._link.connection

    @property
    def fresh_since(self) -> float:
        """See `Source.fresh_since`."""
        return self._link.fresh_since

    async def turn(self, queue: str, stage: int, waiter: int) -> Turn:
        """See `Waits.turn`. On an old host, `exchange` waits for a job instead."""
        if not self._is_old():
            try:
                return await wait_for(self._link, "jobs.turn", queue, stage, waiter)
            except Unsupported:
                self._old = self._link.connection
        return job_commands.FIRST

    async def exchange(
        self, left_s: float, queue: str, reports: Sequence[Report], take: Take | None
    ) -> list[View]:
        """See `Jobs.exchange`."""
        if not self._is_old():
            try:
                sent, jobs = (left_s, queue, list(reports)), None
                if take and take.stage_names:
                    with suppress(Unsupported):  # on an earlier release, the position decides
                        jobs = await self._change("jobs.exchange_named", *sent, tuple(take))
                if jobs is None:
                    jobs = await self._change("jobs.exchange", *sent, take and take[:-1])
                return [one for job in jobs if (one := await self._whole(left_s, queue, job))]
            except Unsupported:
                self._old = self._link.connection
        ends = (self.settle(left_s, queue, one[0], one[1], one[2:]) for one in reports)
        for end in await asyncio.gather(*ends, return_exceptions=True):
            if end is not None and not isinstance(end, JobLost):
                raise end
        if take is None or not take.count or take.id:
            return []
        return await self._take_from_old_host(queue, take)

    async def _whole(self, left_s: float, queue: str, job: View) -> View | None:
        """Fetch a job that did not fit the answer. Return None if it is lost already."""
        if "data" in job:
            return job
        with suppress(NotFound):
            whole = await self.get(left_s, queue, job["id"])
            if (whole["status"], whole["token"]) == ("running", job["token"]):
                return whole
        return None

    async def _take_from_old_host(self, queue: str, take: Take) -> list[View]:
        link, asked = self._link, (queue, take.stage, take.ttl_ms / 1000)
        calls = [
            link.send(link.make("jobs.take", CALL_S, lasts=True), asked)
            for _ in range(min(take.count, OLD_TAKES_MAX))
        ]
        ends = [call.over for call in calls]
        await asyncio.wait(ends, timeout=OLD_TAKE_S, return_when=asyncio.FIRST_COMPLETED)
        for call in calls:
            call.cancel()  # a job that is already on its way still arrives
        await asyncio.wait(ends)
        answers = [call.answer for call in calls if not call.answer.cancelled()]
        errors = [error for answer in answers if (error := answer.exception()) is not None]
        jobs = [answer.result() for answer in answers if answer.exception() is None]
        if errors and not jobs:
            if not isinstance(errors[0], Unavailable):
                raise errors[0]
            await asyncio.sleep(OLD_TAKE_S)
        return jobs

    async def settle(
        self, left_s: float, queue: str, id_: str, token: int, verdict: tuple[Verb, Any]
    ) -> None:
        """See `Jobs.settle`."""
        if not self._is_old():
            try:
                return await self._change("jobs.report", left_s, queue, id_, token, verdict)
            except Unsupported:
                self._old = self._link.connection
        verb, payload = verdict
        if verb == "decline" or (verb == "release" and payload):
            await asyncio.sleep(OLD_HOST_S if verb == "decline" else min(payload, OLD_HOST_S))
            verb, payload = "release", None
        verb = "done" if verb == "finish" else verb
        return await self._change("jobs.settle", left_s, queue, id_, token, (verb, payload))
