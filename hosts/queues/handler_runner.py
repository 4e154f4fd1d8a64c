"""Runs the handler of one `work()` call on jobs, and reports how each attempt ended.

Invariants: a take is renewed while its handler runs. An attempt counts only if the handler started
and was not interrupted by a shutdown. A result is reported until the cluster answers.
"""

import asyncio
import inspect
import logging
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from quorate.core.calls import retry_policy
from quorate.core.calls.acting_instance import acting_instance
from quorate.core.calls.background_calls import begin_background
from quorate.core.calls.caller import current_caller
from quorate.core.calls.retry import ErrorClasses, Retry, retry_of
from quorate.core.errors import JobLost, NotFound, QuorateError, StorageFull, Timeout, UsageError
from quorate.core.group.large_values import Collected
from quorate.core.group.space_quota import SMALL_BYTES
from quorate.core.machine.jobs.job_rows import Verb
from quorate.core.machine.large_values import REFERENCE_BYTES, is_reference
from quorate.core.system.tasks import resolve, start_task
from quorate.core.telemetry import tracing
from quorate.core.telemetry.error_logging import Cause
from quorate.core.values import typed
from quorate.core.values.stored_values import check_enums
from quorate.core.values.typed.details import DecodedValue
from quorate.core.values.typed.type_hints import Hint, call_signature, function_hints
from quorate.hosts.agents.model.durable import request_id
from quorate.hosts.agents.model.retried_attempt import RetriedAttempt
from quorate.hosts.queues import checks
from quorate.hosts.queues.capacity import Capacity
from quorate.hosts.queues.job import Job, QueueRef
from quorate.hosts.queues.request_retries import with_retries
from quorate.hosts.queues.worker_messages import View, work_of
from quorate.hosts.user_code.call_user_code import abandoned_threads, call_function
from quorate.hosts.user_code.failures import failure_text
from quorate.hosts.user_code.remote_errors import class_name
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX, encoded
from quorate.hosts.workers.crash_gate import GateTicket
from quorate.hosts.workers.departure import CLEAN_UP_S
from quorate.hosts.workers.doubt_records import DOUBTS

log = logging.getLogger("quorate.queues")

WORKERS_MAX: Final = 1024
ALONE_S: Final = 60.0
"""How long a job keeps a suspect job out of its process, and a suspect keeps other jobs out."""
OFFER_TTL_MAX_S: Final = 30.0
"""A worker with a longer `ttl` gets no offers, because a frozen one would hold them that long."""
SCRIPT_MODULES: Final = ("__main__", "__mp_main__")
"""The names of a module that runs as a script. Other processes import it under its real name."""
Verdict = tuple[Verb, Any]
_Job: Final[type[Job[Any]]] = Job
"""`Job[Any](...)` would cost several times as much."""
_UNTRACED: Final = nullcontext()


class Stage:
    """One stage of a pipeline, with its own concurrency and retry policy.

    Args:
        fn: The stage's function. Its input is converted to the annotated type of its first
            parameter.
        concurrency: How many jobs each `work()` call processes at once in this stage, up to 1024.
        retry: The number of attempts for each job, or a `Retry` policy. Defaults to the queue's.

    Raises:
        UsageError: `fn` is not callable, or an option is invalid.
    """

    def __init__(
        self,
        fn: Callable[[Any], Any],
        *,
        concurrency: int = 1,
        retry: Retry | int | None = None,
    ) -> None:
        if not callable(fn):
            raise UsageError(f"a job handler must be a function, not {fn!r:.60}")
        self.fn = fn
        self.concurrency = checks.number("concurrency=", concurrency, WORKERS_MAX)
        self.retry = retry_of(retry)
        self._read: typed.Reader | None = None
        self._hint: Hint | None = None
        with suppress(Exception):  # some callables have no signature or annotation
            self._hint = function_hints(fn)[next(iter(call_signature(fn).parameters))]
            self._read = typed.reader(self._hint)

    def read(self, value: Any) -> Any:
        """Convert a job's value to the type of the function's parameter."""
        convert = self._read and self._read.converts and self._read.again
        if type(value) is DecodedValue:
            check_enums(value, self._hint, "the job")
            value = value if convert else value.plain
        return convert(value) if convert else value

    async def call(self, value: Any) -> Any:
        """Call the stage's function, in a thread if it is a plain function.

        Args:
            value: The input. It is converted to the annotated type first.

        Returns:
            The function's result.

        Raises:
            WrongType: The value does not fit the annotation.
            Exception: Whatever the function raises.
        """
        return await call_function(self.fn, self.read(value))


class Limits(NamedTuple):
    """The options of `work()`."""

    ttl_s: float
    timeout_s: float | None
    grace_s: float | None
    capacity: Capacity | None = None
    stage_names: str = ""
    """See `Take.stage_names`."""


class ReportingStage(Stage):
    """An adapter's stage. Its function takes the `Job`, and returns the report to send."""


@dataclass(eq=False, repr=False, slots=True)
class _Attempt:
    """One run of a handler. `ended` is done when the handler has ended or is to be interrupted."""

    job: Job[Any]
    stage: Stage
    ticket: GateTicket
    ended: asyncio.Future[None]
    renew_at: float
    renewing: asyncio.Task[None] | None = None

    def end(self) -> None:
        resolve(self.ended)


class Worker:
    """Starts one task for each slot, a pair of a stage's number and the stage."""

    def __init__(self, ref: QueueRef, slots: Sequence[tuple[int, Stage]], limits: Limits) -> None:
        self._ref = ref
        self._limits = limits
        self._workers = ref.jobs.workers
        self._loop = asyncio.get_running_loop()
        self._failures = ref.transport.failures
        self._last_errors: dict[tuple[str, int], Cause] = {}
        """The errors of last attempts by job ID and token, until their reports are confirmed."""
        self._is_stopping = False
        self._idle: dict[asyncio.Task[Any], None] = {}
        """Slots without a job. A stop cancels them at once."""
        self._attempts: dict[_Attempt, None] = {}
        """The running handlers, oldest first."""
        self._renewal: asyncio.TimerHandle | None = None
        """One timer for all attempts, because most end long before their first renewal."""
        self._has_declined = False
        self.tasks = [self._workers.spawn(self._serve(*slot)) for slot in slots]

    @property
    def grace_s(self) -> float:
        """How long its handlers may take to finish after `stop`."""
        grace_s = self._limits.grace_s
        return self._workers.default_grace_s if grace_s is None else grace_s

    def stop(self, *, is_cancelled: bool = False) -> None:
        """Take no more jobs, and interrupt the handlers that outlast the grace period."""
        if self._is_stopping:
            return
        self._is_stopping = True
        for task in self._idle:
            task.cancel()
        for attempt in self._attempts:
            if is_cancelled and self._limits.grace_s is None and _is_async(attempt.stage.fn):
                attempt.end()
            else:
                self._loop.call_later(self.grace_s, attempt.end)

    def interrupt(self) -> None:
        """End the grace period now."""
        self.stop()
        if self._renewal is not None:
            self._renewal.cancel()
        for attempt in self._attempts:
            attempt.end()

    async def _serve(self, number: int, stage: Stage) -> None:
        me = asyncio.current_task()
        workers = self._workers
        queue = self._ref.name
        assert me is not None
        listed = self._limits.stage_names
        terms = workers.terms(number, self._limits.ttl_s)._replace(stage_names=listed)
        if self._limits.ttl_s <= OFFER_TTL_MAX_S:
            terms = terms.with_offers(0)
        alone_s = max(ALONE_S, self._limits.timeout_s or 0)
        if capacity := self._limits.capacity:
            me.add_done_callback(capacity.release)
        reported: asyncio.Future[None] | None = None
        try:
            while not self._is_stopping:
                self._idle[me] = None
                taken = await workers.take(queue, terms, alone_s, capacity=capacity)
                del self._idle[me]
                assert taken is not None
                view, ticket = taken
                job = _Job(self._ref, view)
                try:
                    if len(data := view["data"]) == REFERENCE_BYTES and is_reference(data):
                        verdict, threads = await self._do_large(job, stage, view, ticket)
                    else:
                        verdict, threads = await self._do(job, stage, view, ticket)
                    if verdict[0] == "finish" and len(verdict[1]) > VALUE_BYTES_MAX:
                        verdict = await self._upload(job, verdict[1])
                    # Full disks can refuse a larger result, which must not hold up the fetcher.
                    if threads or (verdict[0] == "finish" and len(verdict[1]) > SMALL_BYTES):
                        await self._report_alone(job, verdict, threads, me)
                        ticket.leave()
                    else:  # the report and the request for the next job share a command
                        fetcher = workers.fetcher(queue, terms, capacity)
                        reported = fetcher.post((job.id, job.token, *verdict), ticket)
                except BaseException:
                    ticket.leave()
                    raise
                if self._last_errors and (job.id, job.token) in self._last_errors:
                    await self._log_last_attempt(job, reported)
        except asyncio.CancelledError:
            if not self._is_stopping:
                raise
        if reported is not None:
            await asyncio.wait([reported])

    async def _log_last_attempt(self, job: Job[Any], reported: asyncio.Future[None] | None) -> None:
        """Log a dead letter, unless the job was finished or cancelled before its report."""
        ref = self._ref
        is_dead = True
        try:
            if reported is not None:
                await asyncio.wait([reported])
            view = await ref.jobs.get(CLEAN_UP_S, ref.name, job.id)
            is_dead = view["status"] != "done"
        except QuorateError as error:
            is_dead = not isinstance(error, NotFound)
        finally:
            cause = self._last_errors.pop((job.id, job.token))
            self._failures.job_failed(ref.name, job.id, cause, is_dead=is_dead)

    async def _report_alone(
        self,
        job: Job[Any],
        verdict: Verdict,
        threads: list[asyncio.Future[None]],
        me: asyncio.Task[Any],
    ) -> None:
        """Report an attempt without asking for a job, and wait for its remaining threads."""
        with suppress(JobLost):
            await self._workers.report(self._ref.name, job.id, job.token, verdict)
        if threads and not self._is_stopping:
            self._idle[me] = None
            log.warning(
                "queue %r: the handler of job %r timed out or lost its job, but its thread "
                "is still running; it counts against concurrency= until the thread ends",
                *(self._ref.name, job.id),
            )
            await asyncio.wait(threads)

    async def _do_large(
        self, job: Job[Any], stage: Stage, view: View, ticket: GateTicket
    ) -> tuple[Verdict, list[asyncio.Future[None]]]:
        """Like `_do`, for a job whose value must be loaded first."""
        try:
            with self._renewing(job):
                view = await self._ref.wait_for_value(view)
        except Collected as error:
            return self._decline(job, error), []
        if self._is_stopping:
            return ("release", None), []
        return await self._do(_Job(self._ref, view), stage, view, ticket)

    async def _upload(self, job: Job[Any], result: bytes) -> Verdict:
        """Upload a large result, and return the report that refers to it."""
        ref = self._ref

        async def attempt() -> Verdict:
            try:
                return "finish", await ref.transport.large.upload(result)
            except StorageFull:
                if self._workers.is_taking():
                    raise
                return "release", 0  # an expiry after the shutdown would use an attempt

        what = f"the upload of a result of queue {ref.name!r}"
        try:
            with self._renewing(job):
                return await with_retries(ref.transport.error_log, what, attempt)
        except UsageError as error:
            self._last_errors[job.id, job.token] = error
            return "give up", _text(error)

    @contextmanager
    def _renewing(self, job: Job[Any]) -> Generator[None]:
        """Renew a take while its value or its result is being transferred."""
        renewing = start_task(self._loop, self._renew(job, None))
        try:
            yield
        finally:
            renewing.cancel()

    async def _do(
        self, job: Job[Any], stage: Stage, view: View, ticket: GateTicket
    ) -> tuple[Verdict, list[asyncio.Future[None]]]:
        """Make one attempt. Return its report, and a future for each thread that still runs."""
        try:
            value = job if type(stage) is ReportingStage else stage.read(job._decoded_value())  # pyright: ignore[reportPrivateUsage]
        except Exception as error:  # a worker with newer code may be able to read it
            return self._decline(job, error), []
        loop = self._loop
        renew_at = loop.time() + self._limits.ttl_s / 3
        attempt = _Attempt(job, stage, ticket, loop.create_future(), renew_at)
        with abandoned_threads() as threads:
            work = start_task(loop, self._call(attempt, value))
        self._attempts[attempt] = None
        if self._renewal is None:
            self._renewal = loop.call_at(attempt.renew_at, self._renew_due, attempt.renew_at)
        try:
            await attempt.ended
            if work.done():
                verdict = _outcome(job, stage, view["on"], work)
            else:
                verdict = await _interrupt(job, stage, work)
        except asyncio.CancelledError:  # the event loop is ending all its tasks
            with suppress(QuorateError):
                verdict = await _interrupt(job, stage, work)
                if verdict[0] == "finish" and len(verdict[1]) > VALUE_BYTES_MAX:
                    verdict = "release", 0  # no time to upload it
                await self._ref.jobs.settle(CLEAN_UP_S, self._ref.name, job.id, job.token, verdict)
            raise
        finally:
            del self._attempts[attempt]
            work.cancel()
            if attempt.renewing is not None:
                attempt.renewing.cancel()
        threads = threads and [thread for thread in threads if not thread.done()]
        # With running threads, the report goes through `Jobs.settle`, which logs it.
        if verdict[0] in ("fail", "give up") and not threads:
            cause = (None if work.cancelled() else work.exception()) or verdict[1]
            if verdict[0] == "give up" or 0 < view["tries"] <= job.attempts + 1:
                self._last_errors[job.id, job.token] = cause
            else:
                self._failures.job_failed(self._ref.name, job.id, cause, is_dead=False)
        return verdict, threads

    async def _call(self, attempt: _Attempt, value: Any) -> Any:
        job = attempt.job
        fn = attempt.stage.fn
        timeout_s = self._limits.timeout_s
        request_id.set(f"{job.id}/{job.stage}" if job.stage else job.id)
        view = job._view  # pyright: ignore[reportPrivateUsage]
        work_id = work_of(self._ref.name, view)
        work = RetriedAttempt(work_id, self._ref.transport, view.get(DOUBTS, b""))
        work.is_over = "put_us" not in view
        work.ticket = attempt.ticket
        current_caller.set(work)
        acting_instance.set(None)  # a job is fenced by its token, whoever started its worker
        begin_background(self._ref.transport.rng, timeout_s)
        try:
            is_traced = job.carried or tracing.in_use()
            with tracing.resumed(job.carried, f"job {self._ref.name}") if is_traced else _UNTRACED:
                if timeout_s is None:
                    result = await call_function(fn, value)
                else:
                    result = await _call_within(timeout_s, fn, value)
            await work.finish()
            work.is_over = True
            return result
        except Exception as error:
            await work.record_failure(error)
            raise
        finally:
            attempt.end()

    def _renew_due(self, now: float) -> None:
        """Start to renew the takes that have lasted a third of their ttl."""
        self._renewal = None
        for attempt in self._attempts:
            if attempt.renew_at > max(now, self._loop.time()):
                at = attempt.renew_at
                self._renewal = self._loop.call_at(at, self._renew_due, at)
                return
            if attempt.renewing is None:
                attempt.renewing = start_task(self._loop, self._renew(attempt.job, attempt.ended))

    async def _renew(self, job: Job[Any], lost: asyncio.Future[None] | None) -> None:
        """Extend a take. Resolve `lost` when the job is lost, or the host or client has stopped."""
        with suppress(QuorateError):
            while True:
                await self._workers.report(self._ref.name, job.id, job.token, ("extend", None))
                await asyncio.sleep(self._limits.ttl_s / 3)
        resolve(lost)

    def _decline(self, job: Job[Any], error: Exception) -> Verdict:
        why = _text(error)
        if not self._has_declined:
            self._has_declined = True
            log.warning(
                "queue %r: this worker cannot read job %r and leaves it to other workers: %s",
                *(self._ref.name, job.id, why),
            )
        return "decline", why


async def _call_within(timeout_s: float, fn: Callable[[Any], Any], value: Any) -> Any:
    limit = asyncio.timeout(timeout_s)
    try:
        async with limit:
            return await call_function(fn, value)
    except (TimeoutError, asyncio.CancelledError) as error:
        # After a failed task group, `asyncio.timeout` may not convert its own cancellation.
        if not limit.expired():
            raise
        raise Timeout(f"it took longer than {timeout_s:g} s") from error


def _outcome(job: Job[Any], stage: Stage, stored_on: str, work: asyncio.Future[Any]) -> Verdict:
    """Return the report of a handler that ended by itself."""
    error = asyncio.CancelledError("it cancelled itself") if work.cancelled() else work.exception()
    if error is None:
        return _result(job, stage, work.result())
    # Only the kind of error is decided here. The host has the count and the queue's backoff.
    if (wait_s := retry_policy.retry_after_s(error)) is not None:
        return "release", min(wait_s, checks.WAIT_MAX_S)
    on = _stored_classes(stored_on, error) if stage.retry is None else stage.retry.on
    return "fail" if retry_policy.is_retried(error, on) else "give up", _text(error)


def _stored_classes(names: str, error: BaseException) -> ErrorClasses:
    """Return the classes of `error` that a stored `Retry.on` names. Nothing is imported."""
    if not names:
        return Exception
    return tuple(
        kind for kind in type(error).__mro__ if any(_is_named(kind, name) for name in names.split())
    )


def _is_named(kind: type, name: str) -> bool:
    if kind.__module__ in SCRIPT_MODULES:
        return name.endswith(f".{kind.__qualname__}")
    return name in (
        class_name(kind),
        *(f"{module}.{kind.__qualname__}" for module in SCRIPT_MODULES),
    )


async def _interrupt(job: Job[Any], stage: Stage, work: asyncio.Future[Any]) -> Verdict:
    """Cancel a handler, and return its report. It may finish all the same."""
    work.cancel()
    await asyncio.wait([work], timeout=CLEAN_UP_S)
    if work.done() and not work.cancelled() and work.exception() is None:
        return _result(job, stage, work.result())
    return "release", 0


def _result(job: Job[Any], stage: Stage, result: Any) -> Verdict:
    if type(stage) is ReportingStage:
        verb, result = result
        if verb != "finish":
            return verb, result
    try:
        return "finish", encoded(result, f"the result of job {job.id!r}")
    except UsageError as error:
        return "give up", _text(error)


def _text(error: BaseException) -> str:
    return checks.reason(failure_text(error))


def _is_async(fn: Callable[..., Any]) -> bool:
    inner = inspect.unwrap(fn)
    return inspect.iscoroutinefunction(inner) or inspect.iscoroutinefunction(type(inner).__call__)
