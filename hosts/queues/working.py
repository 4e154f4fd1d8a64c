"""Doing jobs with a function.

The law of this file: the take is renewed while the function runs, and the function is cancelled
when the job is found to be another's. Whatever it raises fails one try of one job, and no more. A
worker that is cancelled gives its job back.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from quorate.core import tracing, typed
from quorate.core.errors import (
    JobLost,
    QuorateError,
    Timeout,
    UsageError,
)
from quorate.core.retry import Retry, retry_of
from quorate.core.typed.scopes import function_hints
from quorate.hosts.agents.model.durable import request_id
from quorate.hosts.agents.model.failures import text_of
from quorate.hosts.agents.model.functions import abandoned_threads, call_function
from quorate.hosts.queues import checks
from quorate.hosts.queues.job import Job
from quorate.hosts.queues.patience import patiently

log = logging.getLogger("quorate.queues")

WORKERS_MAX: Final = 1024
RELEASE_S: Final = 1.0


class Stage:
    """One function of a pipeline: how many jobs it does at once in each `work()`, and how often it
    tries each. It gets what its annotation says."""

    def __init__(
        self,
        fn: Callable[[Any], Any],
        *,
        concurrency: int = 1,
        retry: Retry | int | None = None,
    ) -> None:
        if not callable(fn):
            raise UsageError(f"jobs are done by a function, not by {fn!r:.60}")
        self.fn = fn
        self.concurrency = checks.number("concurrency=", concurrency, WORKERS_MAX)
        self.retry = retry_of(retry)
        self._read: typed.Reader | None = None
        with suppress(Exception):  # it may be anything that can be called
            first = next(iter(inspect.signature(fn).parameters))
            self._read = typed.reader(function_hints(fn)[first])

    async def call(self, value: Any) -> Any:
        if self._read is not None and self._read.converts:
            value = self._read.again(value)
        return await call_function(self.fn, value)


async def do(
    job: Job[Any], stage: Stage, *, queue: str, ttl_s: float, timeout_s: float | None
) -> None:
    """Make one attempt at a job. Return only when its thread, if it has one, has ended."""

    async def call() -> Any:
        request_id.set(f"{job.id}/{job.stage}" if job.stage else job.id)
        with tracing.resumed(job.carried, f"job {queue}"):
            limit = asyncio.timeout(timeout_s)
            try:
                async with limit:
                    return await stage.call(job.value)
            except TimeoutError as error:
                if not limit.expired():
                    raise
                raise Timeout(f"it took longer than {timeout_s:g} s") from error

    with abandoned_threads() as threads:
        work = asyncio.ensure_future(call())
    try:
        with suppress(JobLost):
            while not (await asyncio.wait([work], timeout=ttl_s / 3))[0]:
                await patiently(job.extend)
            await _end(job, stage, work)
    except asyncio.CancelledError:
        work.cancel()
        await asyncio.wait([work], timeout=RELEASE_S)
        with suppress(QuorateError):
            await job.release(timeout=RELEASE_S)
        raise
    finally:
        work.cancel()
    if not work.done():  # the job was lost; let the cancellation reach the handler
        await asyncio.wait([work], timeout=RELEASE_S)
    if running := [one for one in threads if not one.done()]:
        log.warning(
            "queue %r: the handler of job %r timed out or lost its job, but its thread is still "
            "running; this worker takes no job until the thread ends",
            queue,
            job.id,
        )
        await asyncio.wait(running)


async def _end(job: Job[Any], stage: Stage, work: asyncio.Future[Any]) -> None:
    error = asyncio.CancelledError("it cancelled itself") if work.cancelled() else work.exception()
    again = stage.retry is None or isinstance(error, stage.retry.on)
    if error is None:
        try:
            return await patiently(lambda: job.done(work.result()))
        except UsageError as cannot_be_kept:
            error, again = cannot_be_kept, False
    why = f"{type(error).__name__}: {text_of(error)}"
    return await patiently(lambda: job.fail(why, again=again))
