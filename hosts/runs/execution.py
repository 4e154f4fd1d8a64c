"""One run while this host works on it: execute the body, then end, suspend or continue the run.

The body starts from its beginning on every host that gets the agent, and receives the recorded
results from the journal. When the agent leaves, everything is cancelled; `step_gate.py` lets the
running steps finish first.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextvars import Context, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.background_calls import begin_background, end_background
from quorate.core.errors import (
    AgentNotFound,
    Cancelled,
    Fenced,
    QuorateError,
    Stopped,
    TooManyCrashes,
    UsageError,
)
from quorate.core.system.clock import NO_TIMER, Timer
from quorate.core.system.tasks import shield, start_task
from quorate.core.version import CALL_RULES_VERSION
from quorate.hosts.agents.model.classes import CodeNeed
from quorate.hosts.agents.model.envelope import decode_call, error_parts
from quorate.hosts.agents.model.log_context import belong_to, working
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.reminders.retries import describe_error
from quorate.hosts.agents.state.reads import current_reads
from quorate.hosts.runs.call_matcher import last_reads
from quorate.hosts.runs.child_links import open_children
from quorate.hosts.runs.compensation import steps_to_undo, undo_steps
from quorate.hosts.runs.continue_as_new import start_next_generation
from quorate.hosts.runs.description import Position
from quorate.hosts.runs.executor import JournalChanged, LiveExecutor
from quorate.hosts.runs.output import EventChannel
from quorate.hosts.runs.replay.body import Body
from quorate.hosts.runs.replay.history import labels
from quorate.hosts.runs.replay.interface import Outcome
from quorate.hosts.runs.replay.tasks import BlockedOn
from quorate.hosts.runs.retry_plan import unhandled_failures
from quorate.hosts.runs.rows import CONTINUE, ENDING, RUNS, WARNING, RunRow
from quorate.hosts.runs.seen_values import BodyReads
from quorate.hosts.runs.step_runner import StepRunner, with_traceback
from quorate.hosts.runs.timeline import Active
from quorate.hosts.runs.waiting_undo import waiting_undos
from quorate.hosts.runs.watch import suspension_text
from quorate.hosts.user_code.failures import as_agent_error
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.activation.crashes import Guard
    from quorate.hosts.runs.journal import Journal

CLEAN_UP_S: Final = 60.0
"""How long the body of a cancelled run may take to end."""
NEW_RUN_MS: Final = 30_000
"""A younger run without rows whose method cannot be called is a caller's mistake, not a deploy."""
STOP_WITHIN_S: Final = 5.0
REASON_CHARS_MAX: Final = 1000
REPLAY_CHECK_S: Final = 0.05
CHEAP_REPLAY_ROWS: Final = 50
"""A run that has replayed more rows stays in memory for longer."""


class RunExecution:
    """One execution of a run.

    Args:
        activation: Its agent.
        journal: Its rows.
        on_over: Called with this object when the execution has ended, unless it was told to leave.
        known_patches: The names that this host has seen the method pass to `patched`.
        suspect: Whether the run was in progress when its agent was taken over.
    """

    def __init__(
        self,
        activation: Activation,
        journal: Journal,
        on_over: Callable[[RunExecution], None],
        known_patches: set[str],
        *,
        suspect: bool = False,
    ) -> None:
        self.activation = activation
        self.journal = journal
        self.id = journal.id
        self.has_continued = False
        """The next execution begins at once: after `continue_as_new`, or for a late message."""
        self.ended_as = ""
        """The status with which this execution has ended the run, if it has."""
        self._context = activation.host.context
        self._group = self._context.group
        self._now = self._group.clock.monotonic
        self._on_over = on_over
        self._known_patches = known_patches
        self._left = False
        self._replayed_rows = len(journal.steps)
        self._work = StepRunner(activation, journal)
        self._work.suspect = suspect
        self._guard = activation.host.crashes.guard(
            activation, f"run {self.id}", f"the body of run {self.id!r}", suspect=suspect
        )
        self._replay_timer: Timer = NO_TIMER
        self._body: Body | None = None
        self._events: EventChannel | None = None
        self._executor: LiveExecutor | None = None
        self._deadline = NO_TIMER
        self._unfinished = ""
        self._error: BaseException | None = None
        """What the body has raised."""
        with current_turn.set(None):
            self._task = start_task(self._context.loop, self._live(), name=f"run {self.id}")

    async def _live(self) -> None:
        belong_to(self.activation)
        try:
            await self._to_its_end()
        except Fenced, Stopped, JournalChanged:
            pass  # another execution continues the run
        except asyncio.CancelledError:
            self._stop()
            raise
        except Exception as error:
            self._context.on_problem(
                f"run {self.id!r} cannot continue on this host: {describe_error(error)}"
            )
        self._stop()
        if not self._left:
            self._on_over(self)

    async def _to_its_end(self) -> None:
        journal = self.journal
        if journal.is_of_earlier_incarnation():
            died = f"agent {journal.run.agent!r} died while run {self.id!r} was open"
            await self._work.children.cancel_all()
            await self._end("failed", error=error_parts(AgentNotFound(died)))
            return
        if CONTINUE in journal.steps:
            await self._continue()
            return
        if self._guard is not None and not await self._may_execute(self._guard):
            return
        body, outcome = await self._execute()
        run = journal.run
        if run.error is not None:  # an earlier execution began to undo it
            await self._fail(body, run)
        elif run.cancelled:
            await self._fail(body, self._failed(body, outcome, self._cancellation(outcome)))
        elif outcome.mismatch and await self._is_code_elsewhere(run):
            reason = f"{outcome.mismatch[:REASON_CHARS_MAX]}; it waits for a host that can run it"
            await self._suspend(reason, Outcome(), awaits_move=True)
        elif outcome.mismatch and not (outcome.error is not None and self._is_new(run)):
            if outcome.bug is not None:  # the cause may be in the data, so it reads afresh
                await asyncio.gather(*map(journal.erase_step, last_reads(journal.steps)))
            await self._suspend(outcome.mismatch[:REASON_CHARS_MAX], outcome)
        elif outcome.arguments is None and await self._takes_late_message(body):
            self.has_continued = True
        elif outcome.error is not None:
            self._error = outcome.error
            waits = body.undo_waits(outcome.error) if self._has_call_rules() else None
            run = self._failed(body, outcome, self._why(outcome.error), undo_waits=waits)
            await (self._fail_without_undo(run) if waits else self._fail(body, run))
        else:
            await self._work.doubts.report_unfinished(body.cancelled_steps)
            await self._succeed(outcome)

    def _has_call_rules(self) -> bool:
        """Whether an undo can wait. A host of 0.5.0 would never undo such a run, and delete it."""
        return self._group.machine.command_version >= CALL_RULES_VERSION

    async def _succeed(self, outcome: Outcome) -> None:
        journal = self.journal
        if outcome.arguments is not None:
            await journal.keep_step(CONTINUE, journal.plain_row(outcome.arguments))
            await self._continue()
        elif outcome.answer is not None and len(outcome.answer) > VALUE_BYTES_MAX:
            await journal.keep_large(outcome.answer, partial(self._large_answer_writes, outcome))
            self._note_end(journal.run)
        elif outcome.answer is not None:
            await self._end("done", answer=outcome.answer, note=outcome.note)

    async def _takes_late_message(self, body: Body) -> bool:
        """Take back the timeout that ends the run, if its message was accepted in the meantime."""
        if body.sequencer.final_timeout is None:
            return False
        journal = self.journal
        name, messages = body.sequencer.final_timeout
        await journal.keep_step(ENDING, journal.plain_row())
        if messages.isdisjoint(self._unreceived_names()):
            return False
        row = journal.steps[name]
        await journal.keep_step(name, row._replace(until_ms=row.at_ms, value=b"", error=None))
        return True

    def _unreceived_names(self) -> list[str]:
        return [] if self._executor is None else self._executor.waits.mailbox.names()

    async def _may_execute(self, guard: Guard) -> bool:
        """Record that the body starts, or fail the run if the body has crashed too many hosts."""
        await guard.admit()
        try:
            await guard.start()
        except TooManyCrashes as error:
            run = self.journal.run
            if run.error is None:
                run = run._replace(error=error_parts(error), causes=[], suspended="")
            await self._fail(None, run)
            guard.finish()
            return False
        return True

    def _watch_replay(self, body: Body) -> None:
        """Clear the body of suspicion once it starts a step, or only waits for timers and messages.

        A result is committed before the body gets it, so a later crash is repeated by the replay.
        """
        self._replay_timer.cancel()
        if self._guard is None:
            return
        sequencer = body.sequencer
        is_quiet = sequencer.is_idle(BlockedOn.UNKNOWN) or sequencer.outcome.done()
        has_settled = self._work.has_started or is_quiet
        if has_settled and self.activation.holds:  # otherwise it may have frozen the host
            self._guard.finish()
            self._guard = None
        else:
            loop = self._context.loop
            self._replay_timer = loop.call_later(REPLAY_CHECK_S, self._watch_replay, body)

    async def _execute(self) -> tuple[Body, Outcome]:
        """Execute the body, and return when none of its rows is still being committed."""
        activation = self.activation
        journal = self.journal
        run = self.journal.run
        executor = self._executor = LiveExecutor(activation, journal, self._work)
        # A run that is being undone is replayed only to learn its undo functions.
        live = executor if run.error is None else None
        body = self._body = Body(
            activation.cls,
            self.id,
            run,
            journal.steps,
            self._now,
            live,
            journal.load,
            self._known_patches,
        )
        body.mistakes_fail = self._has_call_rules()
        executor.sequencer = body.sequencer
        body.record_plain_calls(self._group)
        body.on_full = partial(activation.host.services.runs.note_full, self.id, run.generation)
        if live is not None:
            body.calls.children = self._work.children
            self._work.children.moved_to = body.calls.moved_to
            if run.retries and not run.cancelled:
                await self._work.children.resume_started()
            body.events = partial(self._open_events, copy_context())
        around = working(activation, f"{run.method} run", run.carried, self.id)
        token = begin_background(self._group.rng)
        with current_reads.set(BodyReads(activation, journal.seen, body.history)):
            ended = body.start(activation.agent, around)
        end_background(token)
        self.on_notification()
        self._watch_replay(body)
        outcome = await shield(ended)
        if not activation.holds and isinstance(outcome.error, Fenced | Stopped):
            raise outcome.error
        self._watch_replay(body)
        await executor.finish(undoes=outcome.answer is None or journal.run.cancelled)
        for name, mark in list(body.sequencer.marks.items()):
            if mark and name.startswith(WARNING) and not outcome.mismatch:
                await executor.write_mark(name, mark)  # no new work has followed it
        await self._work.pieces.close()
        await self._work.children.wait_kept()
        if self._events is not None:
            await self._events.close()
        return body, outcome

    def _open_events(self, context: Context) -> EventChannel:
        if self._events is None:
            self._events = EventChannel(self._group.machine, self.journal, context)
        return self._events

    async def _is_code_elsewhere(self, run: RunRow) -> bool:
        """Return whether only other hosts have the run's method, parameters or version.

        If so, the agent moves to one of them if it can.
        """
        try:
            args, kwargs = decode_call(self.journal.load(run.body))
        except UsageError:
            return False
        activation = self.activation
        need = CodeNeed(run.method, len(args), " ".join(kwargs), run.min_version)
        if not activation.cls.lacks(need):
            return False
        return await activation.host.services.find_code(activation, need)

    def _is_new(self, run: RunRow) -> bool:
        if run.min_version > self.activation.cls.cls.version:
            return False  # it is no mistake, and the run waits for that version
        is_young = self.journal.now_ms() - run.at_ms < NEW_RUN_MS
        return is_young and not (self.journal.steps or run.generation or run.suspended)

    # --- endings ----------------------------------------------------------------------------------

    def _why(self, error: BaseException) -> QuorateError:
        if isinstance(error, asyncio.CancelledError):
            return Cancelled(f"run {self.id!r} cancelled itself")
        return as_agent_error(error)

    def _cancellation(self, outcome: Outcome) -> Cancelled:
        text = f"run {self.id!r} was cancelled"
        error = outcome.error
        if outcome.mismatch:
            text += f"; its own clean-up did not run, because {outcome.mismatch[:REASON_CHARS_MAX]}"
        elif self._unfinished:
            text += self._unfinished
        elif error is not None and not isinstance(error, asyncio.CancelledError):
            text += f"; it ended with {describe_error(error)}"
        return Cancelled(text)

    def _failed(
        self, body: Body, outcome: Outcome, error: QuorateError, *, undo_waits: bool | None = None
    ) -> RunRow:
        run = self.journal.run
        position = body.history.position
        if outcome.mismatch:  # the body did not get to see what it had handled before
            position = max((row.number for row in self.journal.steps.values()), default=0)
        handled = position if run.cancelled else body.history.last_asked
        causes = unhandled_failures(self.journal.steps, outcome.causes, position, handled=handled)
        failure = with_traceback(error, undo_waits=undo_waits)
        return run._replace(
            error=failure,
            causes=causes,
            raised_after=outcome.raised_after,
            reactions=list(outcome.reactions) or None,
            suspended="",
        )

    async def _fail_without_undo(self, run: RunRow) -> None:
        """End the run, and leave its steps and its children as they are."""
        await self._work.doubts.report_unfinished()
        if self.journal.run.cancelled:  # a person has decided meanwhile
            await self._fail(self._body, run._replace(cancelled=True))
            return
        waits = bool(waiting_undos(self._group.machine, self.id))
        await self._end("failed", **_failure_fields(run), undo_waits=waits)

    async def _fail(self, body: Body | None, run: RunRow) -> None:
        journal = self.journal
        failure = run.error
        assert failure is not None
        undos = {} if body is None else body.undos
        if steps_to_undo(journal, undos) or open_children(self._group.machine, self.id):
            if journal.run.error is None:
                await self._keep(run)
            await self._work.children.cancel_all()
        await self._work.doubts.report_unfinished()
        failure = await undo_steps(self.activation, journal, self._work, undos, failure)
        status = "cancelled" if _was_cancelled(run) else "failed"
        await self._end(status, **_failure_fields(run._replace(error=failure)), undo_waits=False)

    async def _keep(self, run: RunRow) -> None:
        """Commit the run's row, and log its failure if this commit is the first to record it."""
        had_failed = self.journal.run.error is not None
        await self.journal.keep(RUNS, self.id, run.encode())
        if run.error is not None and not had_failed and not _was_cancelled(run):
            text = f"run {self.id!r} ({run.method} of agent {run.agent!r}) failed"
            text += ", and its undo waits for retry() or cancel()" if run.undo_waits else ""
            self._group.failures.failed("runs", text, self._error or run.error[1])

    async def _end(self, status: str, **fields: Any) -> None:
        row = self._ended_row(status, **fields)
        await self._keep(row)
        self._note_end(row)

    def _ended_row(self, status: str, **fields: Any) -> RunRow:
        now_ms = self.journal.now_ms()
        return self.journal.run._replace(status=status, changed_ms=now_ms, suspended="", **fields)

    def _large_answer_writes(self, outcome: Outcome, reference: bytes) -> list[list[Any]]:
        row = self._ended_row("done", answer=reference, note=outcome.note)
        return [[RUNS, self.id, row.encode(), 0]]

    def _note_end(self, row: RunRow) -> None:
        self.ended_as = status = row.status
        method = self.activation.cls.methods.get(row.method)
        if method is not None:
            method.timing.add(max(0, row.changed_ms - row.at_ms) / 1000, status == "done")
        if status == "done" and (names := self._unreceived_names()):
            self._context.on_problem(
                f"run {self.id!r} is done, but has not received its messages {names[:5]}"
            )

    async def _continue(self) -> None:
        await start_next_generation(self._group.machine, self.journal)
        self.has_continued = True

    async def _suspend(self, reason: str, outcome: Outcome, *, awaits_move: bool = False) -> None:
        """Record the reason if it is new, or if somebody waits for it to be confirmed."""
        journal = self.journal
        run = self.journal.run
        bug = outcome.bug
        cause = "arguments" if outcome.has_other_arguments else "code" if bug is None else ""
        is_known = (reason, cause) == (run.suspended, run.suspended_for)
        if run.is_over or (is_known and not journal.was_woken()):
            return
        changed_ms = run.changed_ms if run.suspended else journal.now_ms()
        marked = run._replace(
            suspended=reason,
            suspended_for=cause,
            was_suspended=True,
            changed_ms=changed_ms,
            awaits_move=awaits_move,
        )
        if await journal.replace_run(marked) and reason != run.suspended and not awaits_move:
            self._context.on_problem(suspension_text(self.id, marked))
            if bug is not None:  # only this log has tracebacks
                self._group.failures.write("runs", f"run {self.id!r} is suspended", bug)

    # --- from outside -----------------------------------------------------------------------------

    def on_notification(self, messages: Iterable[str] | None = ()) -> None:
        """The run was cancelled, or sent messages: their keys, or None if those are unknown."""
        body = self._body
        executor = self._executor
        if body is None or executor is None:
            return
        executor.waits.on_messages(messages)  # also after the body's end: `_takes_late_message`
        if body.sequencer.outcome.done():
            return
        if self._deadline is NO_TIMER and self.journal.run.cancelled:
            self._deadline = self._context.loop.call_later(CLEAN_UP_S, self._cut_off, body)
            body.sequencer.cancel()

    def _cut_off(self, body: Body) -> None:
        steps = labels(body.sequencer.unfinished())
        self._unfinished = f"; its clean-up did not end within {CLEAN_UP_S:g} s"
        self._unfinished += f" (unfinished: {steps})" if steps else ""
        body.discard()

    def active(self) -> Active | None:
        """Return the work in progress, or None before the body has started."""
        if (undo := self._work.undoing) is not None:
            return Active({undo.name: undo.attempt_ms}, {}, self.journal.now_ms())
        return None if self._executor is None else self._executor.active()

    def position(self) -> Position:
        """Return where the run stands."""
        work = self._work.undoing or self._executor
        return Position() if work is None else work.position()

    def waits_until_ms(self) -> int | None:
        """Return when the run continues, if it only waits and all its waits are recorded."""
        if self._body is None or self._executor is None:
            return None
        until_ms = self._executor.waits_until_ms()
        is_idle = until_ms is not None and self._body.sequencer.is_idle(BlockedOn.INSIDE)
        return until_ms if is_idle else None

    def rests_until(self, idle_s: float) -> int | None:
        """Like `waits_until_ms`, but only if the run has been idle for long enough.

        That is `idle_s`, and proportionally longer after the replay of a long journal. Otherwise a
        run that wakes regularly would replay all its earlier results for each new one.
        """
        idle_s *= max(1.0, self._replayed_rows / CHEAP_REPLAY_ROWS)
        if self._body is None or self._now() - self._body.sequencer.moved_at < idle_s:
            return None
        # Unloading would lose these results.
        return None if self._work.unstored_results else self.waits_until_ms()

    def _stop(self) -> None:
        if self._executor is not None:
            self._executor.stop()
        if self._work.undoing is not None:
            self._work.release(self._work.undoing)
        if self._body is not None:
            self._body.discard()
        self._deadline.cancel()
        self._replay_timer.cancel()
        if self._guard is not None:
            self._guard.pause()
        self._work.pieces.stop()
        self._work.children.stop()
        if self._events is not None:
            self._events.stop()

    def leave(self) -> None:
        """Stop without writing anything. Another host, or a later execution, continues the run."""
        self._left = True
        self._task.cancel()
        self._stop()

    async def wait_ended(self) -> None:
        """Wait until its tasks have ended, but not for code that ignores its cancellation."""
        tasks = [self._task, *(self._executor.tasks() if self._executor else ())]
        if self._body is not None and self._body.sequencer.task is not None:
            tasks.append(self._body.sequencer.task)
        await asyncio.wait(tasks, timeout=STOP_WITHIN_S)


def _failure_fields(run: RunRow) -> dict[str, Any]:
    return {name: getattr(run, name) for name in ("error", "causes", "raised_after", "reactions")}


def _was_cancelled(run: RunRow) -> bool:
    return run.cancelled and run.error is not None and run.error[0] == Cancelled.__name__
