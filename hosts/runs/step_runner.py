"""Executes a step until it succeeds or its last attempt fails, and records the result.

A method of the agent itself runs as a turn, and its writes and its result are one commit. Any other
function runs beside the mailbox. A step can be interrupted until its function has returned; from
then on its result is recorded, so that it can be undone.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Token
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.background_calls import begin_background, end_background
from quorate.core.calls.caller import calling_as, current_caller
from quorate.core.calls.retry_policy import after_failure, retry_after_s
from quorate.core.errors import (
    Cancelled,
    Fenced,
    OutcomeUnknown,
    QuorateError,
    StorageFull,
    Timeout,
    Unavailable,
)
from quorate.core.group.space_quota import SMALL_BYTES
from quorate.core.system.tasks import resolve, shield
from quorate.core.telemetry import tracing
from quorate.hosts.agents.model.durable import answer_methods, request_id
from quorate.hosts.agents.model.envelope import UNDO_WAITS, error_parts, shortened_trace, writable
from quorate.hosts.agents.model.log_context import working
from quorate.hosts.agents.model.repeated_attempts import IdempotentAttempt
from quorate.hosts.agents.model.turn import RETURNED, current_turn
from quorate.hosts.agents.state.reads import current_reads, out_of_reach
from quorate.hosts.runs.call_scopes import StepContext, StepScope, current_step
from quorate.hosts.runs.children import Children
from quorate.hosts.runs.description import Position
from quorate.hosts.runs.doubtful_steps import DoubtfulSteps
from quorate.hosts.runs.output import RunOutput, StepOutput
from quorate.hosts.runs.result_metadata import note_of
from quorate.hosts.runs.rows import (
    NOT_RECORDED,
    OWN,
    PROGRESS,
    STEPS,
    UNDO,
    StepRow,
    step_key,
)
from quorate.hosts.runs.run_attempt import StepAttempt
from quorate.hosts.runs.seen_values import StepReads
from quorate.hosts.runs.step_gate import StepGate, step_owner
from quorate.hosts.runs.steps import StepCall, current_run
from quorate.hosts.runs.timeline import STEP_TRACEBACK_CHARS_MAX
from quorate.hosts.runs.waiting_undo import mark_of
from quorate.hosts.user_code.call_user_code import (
    Outcome,
    call_in_task,
    call_in_thread,
    call_on_loop,
)
from quorate.hosts.user_code.event_loop_affinity import needs_loop
from quorate.hosts.user_code.failures import as_agent_error, trace_of
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX, encoded
from quorate.hosts.workers.doubt_records import WorkId

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.activation.crashes import Guard
    from quorate.hosts.runs.journal import Journal

AGAIN_S: Final = 0.1
KEPT_ATTEMPTS_MAX: Final = 10
"""How many failed attempts of a step its timeline shows."""
ATTEMPT_ERROR_CHARS_MAX: Final = 200


class RunningStep:
    """One step or undo that is being executed.

    Args:
        name: The name of its row.
        call: What to call.
        check: Takes its result and its description, and raises if the result does not fit its type.
        make_row: Builds the numbered row from the encoded value and the error.
        discard_row: Releases that number if the row was not committed.
    """

    scope: StepScope | None = None
    """The calls of its present attempt, once it has made one."""
    waits_until_ms: Callable[[], int | None] | None = None
    """If it only waits for a child run: returns its deadline, or None once it has work again."""
    note = ""
    """The note of its result."""
    delayed_by = ""
    """The last error of a call that the present attempt repeats."""
    result: Any = None
    """What its function has returned."""
    seen: dict[int, int] | None = None
    """See `StepRow.seen`."""
    is_read = False
    """See `StepRow.is_read`."""
    doubt = ""
    """What happened to an attempt whose effect is unknown, such as "timed out"."""

    def __init__(
        self,
        name: str,
        call: StepCall,
        check: Callable[[object, str], object],
        make_row: Callable[[bytes, list[Any] | None], StepRow],
        discard_row: Callable[[], object] = lambda: None,
    ) -> None:
        self.name = name
        self.call = call
        self.check = check
        self._make_row = make_row
        self.discard_row = discard_row
        self.wanted = True
        self.abandoned = False
        """The run has ended without it, so not even a result is recorded."""
        self.stop: Callable[[], object] | None = None
        """Interrupts it, as long as that is possible."""
        self.may_finish = False
        """Whether an attempt is in progress that a cancellation need not stop."""
        self.has_returned = False
        """Its function has had its effect, even if the result turns out not to be recordable."""
        self.guard: Guard | None = None
        self.began_ms = self.attempt_ms = 0
        """When its first attempt began, and its present one; 0 if there is none."""
        self.failures = 0
        self.failed: list[list[Any]] | None = None
        """See `StepRow.failed`."""

    @property
    def attempt_number(self) -> int:
        """The number of its present attempt. Unlike `failures`, it includes interrupted ones."""
        return (self.failed[-1][0] if self.failed else self.failures) + 1

    def position(self) -> Position:
        """Describe it as the current step of its run."""
        attempts = self.attempt_number - (not self.attempt_ms)
        last_error = self.failed[-1][3] if self.failed else None
        last_error = self.delayed_by[:ATTEMPT_ERROR_CHARS_MAX] or last_error
        return Position(self.name.removeprefix(OWN), attempts, last_error)

    def make_row(self, value: bytes, error: list[Any] | None) -> StepRow:
        """Build the numbered row of its result."""
        row = self._make_row(value, error).timed(self.began_ms, self.attempt_number, self.failed)
        if self.note or self.seen or self.is_read:
            seen = self.seen if value else None
            row = row._replace(note=self.note, seen=seen, is_read=self.is_read)
        return row._replace(last_ms=self.attempt_ms) if self.failed else row

    def interrupt(self, *, keep_result: bool = True) -> None:
        """Make no further attempt, and stop the present one.

        Args:
            keep_result: Let a function with an `undo` finish, so that it can be undone.
        """
        self.wanted = False
        if self.stop is not None and not (self.may_finish and (keep_result or self.call.finishes)):
            stop = self.stop
            self.stop = None
            self.doubt = "was cancelled" if self.attempt_ms else self.doubt
            stop()


class StepRunner:
    """Executes the steps of one run on this host."""

    def __init__(self, activation: Activation, journal: Journal) -> None:
        self._activation = activation
        self._journal = journal
        self._group = activation.group
        self._now = self._group.clock.monotonic
        self.pieces = RunOutput(self._group.machine, journal)
        self.children = Children(activation, journal)
        self.doubts = DoubtfulSteps(self._group, journal)
        self._watched = activation.host.crashes.watched
        self._gate: StepGate[RunningStep, StepRunner] = activation.host.services.runs.gate
        self.has_timeout: Callable[[], bool] = lambda: False
        """Returns whether a timeout of the body is running."""
        self.suspect = False
        """Whether a step that starts now may have been running when the last host crashed."""
        self.has_started = False
        """Whether a step was started while the agent had suspect work."""
        self.undoing: RunningStep | None = None
        """The undo that is being executed."""
        self.unstored_results: dict[str, Any] = {}
        """The results that could not be stored, by step. Their undos need them."""

    def may_start(self, wake: Callable[[], object] | None = None) -> bool:
        """Return whether the run may start work. If not, `wake` says when to ask again."""
        return self._gate.admits(self._activation.name, self._journal.id, self.has_timeout, wake)

    def try_enter(self, job: RunningStep) -> bool:
        """Count a job as running until `release`, unless its agent is leaving this host."""
        if job.call.is_internal:
            return True
        if not self.may_start():
            return False
        self._gate.enter(self._activation.name, job, self)
        return True

    async def _wait_at_gate(self, job: RunningStep) -> None:
        self.release(job)
        changed = asyncio.Event()
        while not (job.call.is_internal or self.may_start(changed.set)):
            await changed.wait()
            changed.clear()

    def release(self, job: RunningStep) -> None:
        """Let the agent leave without this job, which has no attempt in progress."""
        self._gate.leave(self._activation.name, job)

    def is_plain(self, job: RunningStep) -> bool:
        """Return whether the job can begin with `attempt`, because nothing has to precede that."""
        is_guarded = self.suspect or self._activation in self._watched
        is_known = job.name in self._journal.steps or job.name in self._journal.failures
        return not (is_guarded or is_known or job.call.undo or self._is_own(job))

    async def keep(self, job: RunningStep, row: StepRow) -> StepRow:
        """Commit the row of a job, and return it. Raises `Fenced`."""
        # A cancelled run may use the reserve, but not for a result that no undo needs.
        may_give_up = len(row.value) > SMALL_BYTES and job.call.undo is None
        try:
            await self._journal.keep_step(job.name, row, may_give_up=may_give_up)
        except StorageFull as error:
            self._on_failed(job, error)
            row = row._replace(value=NOT_RECORDED, error=_failure_of(job, error))
            await self._journal.keep_step(job.name, row)
        return row

    def do(self, job: RunningStep) -> Awaitable[StepRow | None]:
        """Return the job's committed row, or None if it was interrupted.

        Raises:
            Fenced: The agent has left this host.
        """
        if (self.suspect or self._activation in self._watched) and not job.call.is_internal:
            self.has_started = True
            work = f"step {self._journal.request_id(job.name)}"
            crashes = self._activation.host.crashes
            what = self.describe(job)
            job.guard = crashes.guard(self._activation, work, what, suspect=self.suspect)
        return self.run_attempts(job) if job.guard is None else self._do_guarded(job, job.guard)

    async def _do_guarded(self, job: RunningStep, guard: Guard) -> StepRow | None:
        try:
            row = await self.run_attempts(job)
            if row is not None:
                self.suspect = False
                guard.finish()
            return row
        finally:
            guard.pause()

    async def run_attempts(self, job: RunningStep, first: Outcome | None = None) -> StepRow | None:
        """Like `do`, without adding a crash guard. `first` is the outcome of an `attempt`."""
        retry = job.call.retry
        task = asyncio.current_task()
        assert task is not None
        job.failures, resume_at = self._earlier_failures(job)
        if (earlier := self._journal.failed_rows.pop(job.name, None)) is not None:
            job.began_ms = earlier.began_ms
            job.failed = earlier.failed
        job.doubt = job.doubt or self.doubts.inherited(job.name)
        while job.wanted or first is not None:
            try:
                if resume_at:
                    wait_s = resume_at - self._now()
                    resume_at = 0.0
                    await _stoppable(job, task.cancel, asyncio.sleep(wait_s))
                while first is None and not self.try_enter(job):
                    await _stoppable(job, task.cancel, self._wait_at_gate(job))
                if job.guard is not None:
                    await _stoppable(job, task.cancel, job.guard.admit())
                    await _stoppable(job, task.cancel, job.guard.start())
                if self._is_own(job):
                    if (row := await self._in_turn(job)) is not None:
                        return row
                    break
                await self.doubts.before_attempt(job)
                outcome = first
                first = None
                value = _value_of(outcome) if outcome else await call_in_task(self.attempt, job)
                failure = None
            except GeneratorExit, KeyboardInterrupt:
                raise
            except BaseException as error:
                self._check_here()
                if job.attempt_ms and _is_timeout(error):
                    is_unknown = isinstance(error, OutcomeUnknown)
                    job.doubt = "got no answer to a call" if is_unknown else "timed out"
                if not job.wanted and not job.has_returned:
                    if job.call.undo and job.attempt_ms and job.doubt and not job.abandoned:
                        await self.keep_interruption(job, "its step was cancelled")
                    break
                if task.cancelling():  # reliable, because no user code runs in this task
                    raise asyncio.CancelledError from error
                self._group.failures.attempt_failed(self.describe(job), error)
                if retry is not None and not job.has_returned:
                    after = after_failure(error, job.failures, retry, self._group.rng.random())
                    if after.wait_s is not None:
                        resume_at = self._now() + after.wait_s
                        began_ms = job.attempt_ms
                        job.attempt_ms = 0
                        if after.failures > job.failures:
                            number = job.attempt_number
                            job.failures = after.failures
                            await self._keep_attempt(job, number, error, began_ms, after.wait_s)
                        await self.doubts.after_attempt(job)
                        self.release(job)
                        if job.guard is not None:
                            job.guard.pause()
                        continue
                value = NOT_RECORDED if job.has_returned else b""
                failure = _failure_of(job, error)
                self._on_failed(job, error)
            if job.abandoned:
                break
            if not value:
                await self.doubts.report(job)
            return await self.keep(job, job.make_row(value, failure))
        if not job.abandoned:
            await self.doubts.report(job)
            await self.doubts.after_attempt(job)
        return None

    def _on_failed(self, job: RunningStep, error: BaseException) -> None:
        if job.has_returned and job.call.undo is not None:
            self.unstored_results[job.name] = job.result
        if job.name.startswith(UNDO) and not job.call.is_internal:  # a child logs its own undos
            self._group.failures.failed("undos", f"{self.describe(job)} failed", error)

    def describe(self, job: RunningStep) -> str:
        """Name a step or an undo for a person."""
        what = "the undo of step" if job.name.startswith(UNDO) else "step"
        return f"{what} {job.name.removeprefix(UNDO)!r} of run {self._journal.id!r}"

    async def keep_interruption(self, job: RunningStep, why: str) -> None:
        """Record an interrupted attempt for the timeline. It does not count. Raises `Fenced`."""
        error = Cancelled(f"the attempt was interrupted, because {why}")
        await self._keep_attempt(job, job.attempt_number, error, job.attempt_ms, 0.0)

    async def _keep_attempt(
        self, job: RunningStep, number: int, error: BaseException, began_ms: int, wait_s: float
    ) -> None:
        """Record an attempt that will be retried. Raises `Fenced`."""
        kind, text, _, more = _failure_of(job, error)
        why = f"{more.get('type') or kind}: {text}"[:ATTEMPT_ERROR_CHARS_MAX]
        now_ms = self._journal.now_ms()
        attempt = [number, began_ms or now_ms, now_ms, why]
        job.failed = [*(job.failed or ()), attempt][-KEPT_ATTEMPTS_MAX:]
        trace = shortened_trace(more.get("traceback", ""), STEP_TRACEBACK_CHARS_MAX)
        row = StepRow(0, 0, 0, "", traceback=trace, began_ms=job.began_ms, failed=job.failed)
        await self._journal.keep_failures(job.name, job.failures, wait_s, row)

    def _earlier_failures(self, job: RunningStep) -> tuple[int, float]:
        """Return the attempts that failed on other hosts, and when their backoff ends (or 0)."""
        if job.call.retry is None or job.name not in self._journal.failures:
            return 0, 0.0
        count, due_ms = self._journal.failures[job.name]
        left_s = min((due_ms - self._journal.now_ms()) / 1000, job.call.retry.delay_max)
        return count, self._now() + left_s

    def _is_own(self, job: RunningStep) -> bool:
        return getattr(job.call.fn, "__self__", None) is self._activation.agent

    def attempt(self, job: RunningStep) -> Awaitable[bytes]:
        """Make one attempt in the current task, which an interruption cancels."""
        task = asyncio.current_task()
        if task is None or not job.wanted:  # interrupted before this task started
            raise asyncio.CancelledError
        return self._call(job, task.cancel)

    async def _call(self, job: RunningStep, stop: Callable[[], object] | None) -> bytes:
        """Make one attempt and return its encoded result. A turn is interrupted by its message."""
        name = job.name
        fn, args, retry, timeout_s, undo, *_ = job.call
        if not self._activation.holds:
            await _stoppable(job, stop, self._wait_for_ownership())
        job.attempt_ms = self._journal.now_ms()
        job.began_ms = job.began_ms or job.attempt_ms
        id_ = self._journal.request_id(name)
        voice = StepOutput(self.pieces, name)
        reads = StepReads(self._activation, {})
        work_id = WorkId(("run", self._journal.id), self._journal.owner, id_)
        doubts = b"" if job.call.is_internal else work_id.doubts_in(self._group.machine)
        attempt = StepAttempt(work_id, self._group, doubts)
        attempt.is_over = job.call.is_internal
        tokens = (
            current_run.set(None),
            request_id.set(id_),
            current_step.set(StepContext(self.children, job, voice, current_turn.get())),
            current_caller.set(attempt),
            current_reads.set(reads),
            step_owner.set(None if job.call.is_internal else self._activation),
        )
        turn_s = self._activation.cls.cls.turn_timeout_s if stop is None else None
        limit_s = (timeout_s or turn_s) if retry else None
        token = begin_background(self._group.rng, limit_s)
        on_loop = stop is None or needs_loop(fn, args)
        is_kept = job.call.finishes_for_undo if on_loop else undo is not None
        job.may_finish = job.call.finishes or (is_kept and stop is not None)
        job.stop = stop or job.stop
        try:
            work = (call_on_loop if on_loop else call_in_thread)(fn, *args)
            if timeout_s is not None or tracing.in_use():
                work = self._limited_and_traced(job, id_, attempt, work)
            try:
                value = job.result = await work
                job.has_returned = stop is not None
                if stop is None and (turn := current_turn.get()) and not turn.closed:
                    turn.advance(RETURNED)  # from now on, no message may pass its tells
            finally:
                job.stop = None
                end_background(token)
            await attempt.finish()
            if job.scope is not None and stop is not None:
                await self.children.wait_sent()  # nothing repeats them once the result is recorded
            if saving := self.children.pending.get(PROGRESS + name):
                await shield(saving)  # or it would store its row again after the result
            if voice.spoke:
                await voice.finish()
            what = f"step {name!r}"
            if (reads.digests or stop is None) and self._tracks_reads(name):
                has_result = value is not None or job.call.is_internal
                job.seen = await reads.checked(
                    self._journal.seen, self.describe(job), has_result=has_result
                )
            job.check(value, what)
            data = encoded(value, what)
            job.note = note_of(value)
            if len(data) > VALUE_BYTES_MAX:
                self._journal.admit_large(name, len(data))
            attempt.is_over = True
            return data
        except Exception as error:
            await attempt.record_failure(error)
            raise
        finally:
            voice.over = True
            job.may_finish = False
            job.scope = None
            job.delayed_by = ""
            if stop is None:  # any other attempt has its context to itself
                _reset(tokens)

    def _tracks_reads(self, name: str) -> bool:
        """An undo restores what it is told to, and a chat merges the writes of its own runs."""
        return not (name.startswith(UNDO) or answer_methods(self._activation.cls.cls))

    async def _limited_and_traced(
        self, job: RunningStep, id_: str, attempt: IdempotentAttempt, work: Coroutine[Any, Any, Any]
    ) -> Any:
        name = job.name
        timeout_s = job.call.timeout_s
        what = f"step {name.partition('/')[0]}"
        limit = asyncio.timeout(timeout_s)
        try:
            with (
                working(self._activation, what, tracing.capture(), id_, "internal"),
                calling_as(attempt),
            ):
                async with limit:
                    return await work
        except (TimeoutError, asyncio.CancelledError) as error:
            # After a failed task group, `asyncio.timeout` does not convert its own cancellation.
            if not limit.expired():
                raise
            outcome = "not_applied" if self._is_own(job) else "unknown"
            raise Timeout(
                f"step {name!r} took longer than {timeout_s:g} s", outcome=outcome
            ) from error
        finally:
            work.close()

    async def _in_turn(self, job: RunningStep) -> StepRow | None:
        """Execute a method of the agent itself, whose writes and result are one commit."""
        activation, name, carried = self._activation, job.name, tracing.capture()
        began = in_doubt = False
        task = asyncio.current_task()
        assert task is not None

        async def work(_: object) -> None:
            nonlocal began, in_doubt
            await activation.state.settled()
            if self._journal.reload_step(name) is not None:
                return  # done by an earlier turn whose outcome was unknown
            in_doubt = False
            job.discard_row()
            if not job.wanted or not self.try_enter(job):
                return
            job.stop = None  # an interruption must wait for this write, to take it back
            await self.doubts.before_attempt(job)
            if not job.wanted:
                return
            began, job.stop = True, partial(activation.cancel, message, "the step was cancelled")
            turn = current_turn.get()
            if turn and turn.until and job.call.timeout_s and not name.startswith(UNDO):
                turn.until += job.call.timeout_s  # the turn's own limit remains for its commit
            try:
                with tracing.resumed(carried, ""):
                    value = stored = await self._call(job, None)
                if len(value) > VALUE_BYTES_MAX:
                    stored = await self._upload(value)
            finally:
                job.stop = None
            if not job.wanted and not job.call.finishes:
                raise Cancelled(f"step {name!r} was cancelled; rolled back")
            buffer = activation.state.begin(current_turn.get())
            row = job.make_row(value, None)
            in_doubt = True
            if stored is not value:
                row = row._replace(value=stored)
                buffer.uploads += (stored,)
            buffer.add_row(STEPS, step_key(self._journal.id, name), row.encode())
            for outdated in self._journal.outdated_by(name, row):
                buffer.add_row(STEPS, step_key(self._journal.id, outdated), None)

        while job.wanted or in_doubt:
            self._check_here()
            began = False
            if not in_doubt:  # it counts as running only once its turn has begun
                await _stoppable(job, task.cancel, self._wait_at_gate(job))
            loop = activation.host.context.loop
            ended: asyncio.Future[BaseException | None] = loop.create_future()
            message = activation.post(work, label=f"step {name}", done=partial(resolve, ended))
            if not in_doubt:
                job.stop = partial(resolve, ended, None)  # its turn will do nothing
            error = await ended
            job.stop = None
            if error is None and (row := self._journal.reload_step(name)) is not None:
                self._journal.on_kept(name, row)
                return row
            passing = isinstance(error, Unavailable) and (
                in_doubt or out_of_reach.get(error) == activation.name
            )
            if error is not None and began and not passing:
                job.discard_row()
                raise error
            if job.wanted or in_doubt:
                await asyncio.sleep(AGAIN_S)
            space = self._group.space
            while isinstance(error, StorageFull) and space.is_full and job.wanted:
                job.discard_row()  # a cancellation would wait behind it
                self.release(job)
                await asyncio.sleep(AGAIN_S)
        return None

    async def _upload(self, value: bytes) -> bytes:
        """Upload the result of a turn. If the cluster is unavailable, the turn is repeated."""
        try:
            return await self._group.large.upload(value)
        except Unavailable as error:
            out_of_reach[error] = self._activation.name
            raise

    async def _wait_for_ownership(self) -> None:
        """Wait while another host may have the agent. Raises `Fenced`."""
        await self._activation.wait_holds()

    def _check_here(self) -> None:
        if not self._activation.alive:
            raise Fenced(f"run {self._journal.id!r}: its agent left this host")


async def _stoppable[T](
    job: RunningStep, stop: Callable[[], object] | None, work: Awaitable[T]
) -> T:
    if stop is None:
        return await work
    job.stop = stop
    try:
        return await work
    finally:
        job.stop = None


def _is_timeout(error: BaseException) -> bool:
    return isinstance(error, TimeoutError) and retry_after_s(error) is None


def _value_of(outcome: Outcome) -> bytes:
    if outcome[1] is not None:
        raise outcome[1]
    return outcome[0]


def _reset(tokens: tuple[Token[Any], ...]) -> None:
    try:
        for token in tokens:
            token.var.reset(token)
    except ValueError:
        pass  # the coroutine is being closed from another context


def _failure_of(job: RunningStep, error: BaseException) -> list[Any]:
    if isinstance(error, asyncio.CancelledError):
        return error_parts(Cancelled(f"step {job.name!r} cancelled itself"))
    return with_traceback(as_agent_error(error), undo_waits=mark_of(error))


def with_traceback(error: QuorateError, *, undo_waits: bool | None) -> list[Any]:
    """Encode an error, with its traceback even if it is one of quorate's own."""
    parts = error_parts(error)
    if undo_waits is not None:
        parts[3][UNDO_WAITS] = undo_waits
    if "traceback" not in parts[3] and error.__traceback__ is not None:
        parts[3]["traceback"] = writable(shortened_trace(trace_of(error)))
    return parts
