"""Does the new work of a body, and queues the results in the order of their numbers.

A result is handed over once its row is committed and all lower numbers are settled. The end of a
wait is recorded only when it is next in line, so a wait that an earlier result cancels leaves no
result and takes no message.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context, copy_context
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import LimitExceeded, Timeout
from quorate.core.values import codec
from quorate.hosts.agents.model.envelope import error_parts
from quorate.hosts.runs.description import Position
from quorate.hosts.runs.function_refs import reference
from quorate.hosts.runs.rows import BEGUN, FOREVER_MS, OWN, WARNING, StepRow, kind_of
from quorate.hosts.runs.step_runner import RunningStep, StepRunner
from quorate.hosts.runs.timeline import Active
from quorate.hosts.runs.waits import Wait, Waits
from quorate.hosts.user_code.call_user_code import failed

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.runs.journal import Journal
    from quorate.hosts.runs.replay.requests import Request
    from quorate.hosts.runs.replay.sequencer import Sequencer

STEPS_MAX: Final = 10_000
"""Steps, sleeps and receives. Undo records and the run's ending do not count."""
TIMERS_MAX: Final = 10_000
STOP_WITHIN_S: Final = 60.0
"""How long a run that has ended waits for steps that ignore their cancellation."""
_NONE: Final = codec.encode_value(None)
_Work = Callable[[], Awaitable[StepRow | None]]


class JournalChanged(Exception):
    """`retry()` has rewritten the rows that this execution replayed."""


class _State(Enum):
    DUE = auto()
    WRITING = auto()
    COMMITTED = auto()
    DROPPED = auto()


@dataclass(eq=False, repr=False, slots=True)
class _Slot:
    """A position in the order of results."""

    request: Request
    number: int
    state: _State
    wait: Wait | None
    row: StepRow | None = None


def _has_timeout(waits: Waits) -> bool:
    return any(wait.request.kind == "timer" and not wait.request.is_sleep for wait in waits.open)


class LiveExecutor:
    """Implements `replay.interface.Executor` on the host of the run's agent."""

    sequencer: Sequencer

    def __init__(self, activation: Activation, journal: Journal, work: StepRunner) -> None:
        self._activation = activation
        self._journal = journal
        self._work = work
        self._loop = activation.host.context.loop
        self.waits = Waits(activation.host.context, journal, lambda: self.sequencer.wake())
        work.has_timeout = partial(_has_timeout, self.waits)
        self._slots: deque[_Slot] = deque()
        self._jobs: dict[RunningStep, asyncio.Task[None] | None] = {}
        self._numbered: dict[Request, _Slot] = {}
        """Steps whose rows are being committed."""
        self._writes: dict[asyncio.Task[None], None] = {}
        self._counts = Counter(
            kind_of(name) == "timer"
            for name, row in journal.steps.items()
            if kind_of(name) and row.before != OWN
        )
        """The number of rows and started requests: timers under True, others under False."""
        self._is_full = self._is_preparing = False
        self._was_suspended = bool(journal.run.suspended)
        self._context = copy_context()
        self._run_task = asyncio.current_task()
        """Runs no user code, so it is cancelled only if the run is really being stopped."""
        self._error: BaseException | None = None
        """Why a row could not be written."""

    # --- starting ---------------------------------------------------------------------------------

    def prepare(self, marks: dict[str, bytes | None], expired_waits: list[Request]) -> bool:
        if marks and marks.get(BEGUN) == self._journal.announced_code:
            del marks[BEGUN]
        if not self._is_preparing and (marks or expired_waits or self._was_suspended):
            self._is_preparing = True
            self._spawn(self._prepare(marks, expired_waits))
        if self._is_preparing:
            return False
        # Timers are held back too, or a step that has to wait would use up its timeout.
        is_admitted = self._work.may_start(self.sequencer.restart_held_waits)
        return is_admitted or self._journal.run.cancelled

    async def _prepare(self, marks: dict[str, bytes | None], expired_waits: list[Request]) -> None:
        journal = self._journal
        while (run := journal.run).suspended:
            await journal.replace_run(run._replace(suspended=""))
        if self._was_suspended and not journal.is_current():
            raise JournalChanged
        while marks:
            name = next(iter(marks))
            if (value := marks.pop(name)) is None:
                await journal.erase_step(name)
            else:
                await self.write_mark(name, value)
        for timer in expired_waits:
            if timer.recorded is None and self._counts[True] < TIMERS_MAX:
                self._counts[True] += 1
                # The row has no deadline, because a recorded deadline would delay the timer.
                timer.recorded = self._open_row(timer, journal.now_ms(), FOREVER_MS)
                await journal.keep_step(self.waits.name(timer), timer.recorded)
        expired_waits.clear()
        self._was_suspended = self._is_preparing = False

    async def write_mark(self, name: str, value: bytes) -> None:
        """Write one of `Sequencer.marks`, and log it if it is a warning."""
        await self._journal.keep_step(name, self._journal.plain_row(value))
        if name.startswith(WARNING):
            warning = f"run {self._journal.id!r}: {codec.decode_value(value)}"
            self._activation.host.context.on_problem(warning)

    def start(self, request: Request) -> None:
        if request.kind == "cancel":
            self._reserve(request, _State.DUE, None)
            return
        is_timer = request.kind == "timer"
        is_counted = request.recorded is None and request.origin.before != OWN
        if is_counted and not is_timer:
            self._is_full |= self._counts[False] >= STEPS_MAX
            if self._is_full:
                raise LimitExceeded(
                    f"run {self._journal.id!r} has {STEPS_MAX} steps: call "
                    "quorate.continue_as_new() before that, or let one step start further runs"
                )
        self._counts[is_timer] += is_counted
        if request.call is None:
            wait = self.waits.add(request)
            wait.is_ephemeral = is_timer and not wait.has_row and self._counts[True] > TIMERS_MAX
            request.on_cancel = lambda _: self._cancel_wait(wait)
            return
        make_row = partial(self._step_row, request)
        discard_row = partial(self._discard, request)
        job = RunningStep(request.name, request.call, request.check, make_row, discard_row)
        request.on_cancel = lambda _: job.interrupt()
        self._jobs[job] = None  # an eager task may end before `create_task` returns
        task = self.sequencer.scheduler.start_outside(self._begin(job, request), request.context)
        if job in self._jobs and self._jobs[job] is None:
            self._jobs[job] = task

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        name = f"run {self._journal.id}"
        task = self._loop.create_task(work, name=name, context=self._context.copy())
        self._writes[task] = None
        task.add_done_callback(self._on_written, context=self._context)
        return task

    def _on_written(self, task: asyncio.Task[None]) -> None:
        del self._writes[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self._fail(error)
        self.sequencer.wake()

    def _fail(self, error: BaseException) -> None:
        self._error = self._error or error
        self.sequencer.fail(error)

    def tasks(self) -> list[asyncio.Task[None]]:
        """Return the tasks that execute steps or write rows."""
        return [task for task in (*self._jobs.values(), *self._writes) if task and not task.done()]

    def active(self) -> Active:
        """Return the steps and waits that have not ended."""
        steps = {job.name: job.attempt_ms for job in self._jobs}
        return Active(steps, self.waits.active(), self._journal.now_ms())

    def position(self) -> Position:
        """Return the step that has failed most often, or else a wait, or else the body's line."""
        lines = self.sequencer.scheduler.waits_at()
        if job := max(self._jobs, key=lambda job: job.failures, default=None):
            return job.position()._replace(waits_at=lines)
        requests = (wait.request for wait in self.waits.open if wait.request.kind != "timer")
        waits = (f"{request.kind} {request.of}".rstrip() for request in requests)
        return Position(next(waits, lines[0] if lines else None), waits_at=lines)

    def _reserve(self, request: Request, state: _State, wait: Wait | None) -> _Slot:
        self._slots.append(_Slot(request, self._journal.next_number(), state, wait))
        return self._slots[-1]

    # --- steps ------------------------------------------------------------------------------------

    async def _begin(self, job: RunningStep, request: Request) -> None:
        """Execute a step. If its first attempt simply succeeds, this is its only task.

        User code can cancel its task, leave it marked as cancelling, and change its context. So
        after any other outcome, a new task takes over and gives each further attempt its own.
        """
        work = self._work
        task = asyncio.current_task()
        context = copy_context()
        if task is None or not (work.is_plain(job) and work.try_enter(job)):
            await self._do(job, request, partial(self._do_all, job))
            return
        try:
            value = await work.attempt(job)
        except BaseException as error:  # a `GeneratorExit` from a future reaches only this frame
            if asyncio.current_task(self._loop) is not task:
                raise  # the coroutine is being closed
            self._hand_on(job, request, context, partial(work.run_attempts, job, failed(error)))
            return
        if task.cancelling() or job.abandoned:
            self._hand_on(job, request, context, partial(work.run_attempts, job, (value, None)))
            return
        row = None
        try:
            row = job.make_row(value, None)
            row = await work.keep(job, row)
        except asyncio.CancelledError:  # writing the same row twice is harmless
            assert row is not None
            self._hand_on(job, request, context, partial(work.keep, job, row))
            return
        except Exception as error:
            row = None
            self._fail(error)
        self._on_step_ended(job, request, row)

    def _hand_on(self, job: RunningStep, request: Request, context: Context, rest: _Work) -> None:
        if job.abandoned or (self._run_task is not None and self._run_task.cancelling()):
            self._on_step_ended(job, request, None)
            return
        task = self._loop.create_task(self._do(job, request, rest), context=context)
        if job in self._jobs:
            self._jobs[job] = task

    async def _do_all(self, job: RunningStep) -> StepRow | None:
        if job.name in self._journal.steps:
            await self._journal.forget_step(job.name)
        return await self._work.do(job)

    async def _do(self, job: RunningStep, request: Request, work: _Work) -> None:
        row = None
        try:
            row = await work()
        except asyncio.CancelledError:
            if job.wanted:  # the step cancelled its own task
                self.sequencer.scheduler.push(request.cancel)
        except Exception as error:
            self._fail(error)
        self._on_step_ended(job, request, row)

    def _on_step_ended(self, job: RunningStep, request: Request, row: StepRow | None) -> None:
        del self._jobs[job]
        self._work.release(job)
        # Both refer to the job, which refers to the request: each step would leave a cycle.
        request.on_cancel = request.context = None
        if row is None:
            self._counts[False] -= not job.call.is_implicit
            self._discard(request)
        else:  # without a number, its turn has found a row that was committed earlier
            slot = self._numbered.pop(request, None) or self._reserve(request, _State.WRITING, None)
            slot.state = _State.COMMITTED
            slot.row = row
        self.sequencer.wake()

    def _step_row(self, request: Request, value: bytes, error: list[Any] | None) -> StepRow:
        slot = self._numbered[request] = self._reserve(request, _State.WRITING, None)
        row = self._row(slot, value, error)
        call = request.call
        if call is None or call.undo is None or not value:
            return row
        name = partial(reference, self._activation, self._journal.run.method)
        retry = call.undo_retry
        policy = None if retry is None else [retry.tries, retry.delay, retry.delay_max]
        return row._replace(undo=name(call.undo), fn=name(call.fn), undo_retry=policy)

    def _discard(self, request: Request) -> None:
        if (slot := self._numbered.pop(request, None)) is not None:
            slot.state = _State.DROPPED
            self.sequencer.wake()

    def _row(self, slot: _Slot, value: bytes, error: list[Any] | None) -> StepRow:
        misfit = error is None and not slot.request.fits(value)
        return slot.request.origin.with_result(
            slot.number, self._journal.now_ms(), value, error, misfit=misfit
        )

    # --- waits ------------------------------------------------------------------------------------

    def _poll(self) -> None:
        due, unrecorded = self.waits.poll()
        for wait in due:
            wait.is_queued = True
            self._reserve(wait.request, _State.DUE, wait)
        for wait in unrecorded:
            wait.is_recorded = True
            self._write(wait, self._open_row(wait.request, wait.began_ms, wait.until_ms))

    def _open_row(self, request: Request, began_ms: int, until_ms: int) -> StepRow:
        """Return the row of a wait that has not ended."""
        row = request.origin._replace(began_ms=began_ms, until_ms=until_ms)
        return row._replace(number=self._journal.next_number(), at_ms=self._journal.now_ms())

    def _write(self, wait: Wait, row: StepRow | None, then: Callable[[], object] = tuple) -> None:
        """Write or erase the row of a wait, after its earlier writes."""
        name = self.waits.name(wait.request)
        earlier = wait.write
        journal = self._journal

        async def write() -> None:
            if earlier is not None:
                await earlier
            await (journal.erase_step(name) if row is None else journal.keep_step(name, row))
            then()

        wait.has_row, wait.write = row is not None, self._spawn(write())

    def _cancel_wait(self, wait: Wait) -> None:
        request = wait.request
        scheduler = self.sequencer.scheduler
        if wait not in self.waits.open or scheduler.closed:
            return
        self.waits.remove(wait)
        is_timer = request.kind == "timer"
        if is_timer and wait.is_recorded and scheduler.io_count != request.io_count:
            # A replay repeats the I/O that this timer limited, and needs the full time again.
            scheduler.push(self._write, wait, None)
            self.sequencer.wake()
            self._counts[True] -= 1
        elif not wait.has_row:
            self._counts[is_timer] -= 1

    def _end_wait(self, slot: _Slot, wait: Wait) -> None:
        request = slot.request
        value = _NONE
        error = None
        key = ""
        if request.kind == "receive" and not request.done():
            if messages := self.waits.mailbox.of(request.of):
                key, value = messages.popleft()
            elif self.waits.is_over(wait):
                seconds = (request.recorded and request.recorded.seconds) or request.seconds
                late = f"no {request.of!r} was sent within {seconds:g} s"
                value = b""
                error = error_parts(Timeout(f"run {self._journal.id!r}: {late}"))
            else:  # an earlier receive took the message
                slot.state = _State.DROPPED
                self.waits.requeue(wait)
                return
        if request.done():
            slot.state = _State.DROPPED
            return
        self.waits.remove(wait)
        if wait.is_ephemeral:
            slot.state = _State.COMMITTED
            return
        slot.state = _State.WRITING
        slot.row = self._row(slot, value, error)._replace(mail=key, began_ms=wait.began_ms)
        self._write(wait, slot.row, partial(setattr, slot, "state", _State.COMMITTED))

    def _take_back(self, slot: _Slot, wait: Wait, row: StepRow) -> None:
        """Erase the result of a wait that outside code cancelled during its commit."""
        if row.mail:
            self.waits.mailbox.of(slot.request.of).appendleft((row.mail, row.value))
            self.waits.offer(slot.request.of)
        slot.state = _State.WRITING
        self._write(wait, None, partial(setattr, slot, "state", _State.DROPPED))

    async def _record_cancellation(self, slot: _Slot) -> None:
        slot.row = self._row(slot, _NONE, None)
        await self._journal.keep_step(slot.request.name, slot.row)
        slot.state = _State.COMMITTED

    # --- results ----------------------------------------------------------------------------------

    @property
    def commits_wait(self) -> bool:
        slot = self._slots[0] if self._slots else None
        return slot is not None and slot.wait is not None and slot.row is not None

    def next_result(self) -> tuple[Request, StepRow | None] | None:
        while self._slots or self.waits.needs_poll:
            if self.waits.needs_poll and (not self._slots or self._slots[0].state != _State.DUE):
                self._poll()
                continue
            slot = self._slots[0]
            if slot.state is _State.DUE and slot.wait is not None:
                self._end_wait(slot, slot.wait)
            elif slot.state is _State.DUE:
                slot.state = _State.WRITING
                self._spawn(self._record_cancellation(slot))
            elif slot.state is _State.WRITING:
                break
            elif slot.state is _State.DROPPED:
                self._slots.popleft()
            elif slot.wait is not None and slot.row is not None and slot.request.done():
                self._take_back(slot, slot.wait, slot.row)
            else:
                return self._slots.popleft().request, slot.row
        return None

    # --- idling and shutdown ----------------------------------------------------------------------

    def waits_until_ms(self) -> int | None:
        """Return when the first wait ends, if there is no work but recorded waits and children."""
        times = [job.waits_until_ms and job.waits_until_ms() for job in self._jobs]
        times += [self.waits.until_ms()] if self.waits.open else []
        is_busy = self._writes or self._slots or self._work.children.pending or None in times
        return None if is_busy else min(filter(None, times), default=None)

    async def finish(self, *, undoes: bool) -> None:
        """Interrupt all steps, and wait until every row that will be written is committed.

        Raises:
            Fenced: The agent has left this host.
        """
        self.waits.stop()
        for job in list(self._jobs):
            job.interrupt(keep_result=undoes)
        timeouts = (job.call.timeout_s or 0 for job in self._jobs if job.call.finishes)
        until = self._loop.time() + max([STOP_WITHIN_S, *timeouts])
        while (tasks := self.tasks()) and (left_s := until - self._loop.time()) > 0:
            if (await asyncio.wait(tasks, timeout=left_s))[1]:
                break  # otherwise a step may have moved to a new task
        writing = {request.name for request in self._numbered}
        for job, task in list(self._jobs.items()):
            if task is not None and job.name not in writing:
                job.abandoned = True
                self._work.release(job)
                task.cancel()
        given_up = {task: job for job, task in self._jobs.items() if job.abandoned}
        for job in given_up.values():
            job.doubt = job.doubt or "did not finish in time"
            await self._work.doubts.report(job)
        while left := [task for task in (*self.tasks(), *self._writes) if task not in given_up]:
            await asyncio.wait(left)
        if self._error is not None:
            raise self._error

    def stop(self) -> None:
        """Cancel everything at once, because the run leaves this host."""
        self.waits.stop()
        for job in self._jobs:
            job.wanted = False
            job.abandoned = True
            self._work.release(job)
        for task in self.tasks():
            task.cancel()
