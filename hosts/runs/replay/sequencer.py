"""Hands results to a body one at a time: first the recorded ones, then new ones.

A result is handed over only when the body has settled, and new work starts only when the replay is
over. A body that does not ask for what was recorded is given time for its real I/O. After that it
either goes on without those rows or, if it is on another path, is stopped.
"""

import asyncio
import math
import sys
from collections.abc import Callable, Coroutine, Mapping
from contextvars import Context
from dataclasses import dataclass
from typing import Any, Final

from quorate.core.errors import LimitExceeded
from quorate.core.system.clock import NO_TIMER
from quorate.hosts.runs.replay.history import RACE_HINT, History
from quorate.hosts.runs.replay.interface import Executor, Outcome
from quorate.hosts.runs.replay.requests import Request
from quorate.hosts.runs.replay.scheduler import BodyScheduler
from quorate.hosts.runs.replay.task_failures import TaskFailures
from quorate.hosts.runs.replay.tasks import BlockedOn, BodyTask, digest, simple_text
from quorate.hosts.runs.replay.timeout import ReplayTimeout
from quorate.hosts.runs.rows import CANCEL, FOREVER_MS, OWN, Kind, StepRow, label
from quorate.hosts.runs.steps import last_step

RESULTS_AT_ONCE: Final = 50
BUSY_S: Final = 0.01
"""How long the sequencer runs before it yields to the event loop."""
TIMEOUT_MIN_S: Final = 0.002
"""Durations are recorded in milliseconds, and zero means that the deadline had passed."""


def _next_timer(strand: BodyTask) -> tuple[int, list[int]]:
    """Return the place and the path that a task's next timer will have."""
    place = strand.next_place(_wait_key("timer", "", last_step.get()))
    return place, strand.lineage.path("timer ", peek=True)


def _wait_key(kind: Kind, message: str, previous_step: str) -> str:
    """Return the text that identifies a wait within its task. Its digest is stored."""
    return f"{kind} {message} {previous_step}"


@dataclass(eq=False, repr=False)
class Sequencer:
    """Drives one execution of a body.

    Args:
        history: The rows of earlier executions.
        version: The version of the agent's class.
        code: The fingerprint of the durable method.
        now: The monotonic clock.
        executor: Without one, the execution ends when the replay is over.
    """

    _history: History
    _version: int
    _code: int
    _now: Callable[[], float]
    _executor: Executor | None

    def __post_init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self.failures = TaskFailures()
        self.scheduler = BodyScheduler(self._loop, self._now, self.wake, self._timer)
        self._history.is_other_task = self.scheduler.is_other_task
        self.outcome: asyncio.Future[Outcome] = self._loop.create_future()
        self.marks: dict[str, bytes | None] = {}
        """Rows that must be written, or with None erased, before new work starts."""
        self._expired_waits: list[Request] = []
        """The timers of `wait_for` calls that did not start their coroutines for lack of time.

        Only a timer's row tells a replay so, and the call may be cancelled before its timer fires.
        So these get a row before any new work or result.
        """
        self.start_checks: dict[str, Callable[[], str]] = {}
        """Checks before a step starts. One that returns a reason suspends the run instead."""
        self.on_first_start: Callable[[dict[str, bytes | None]], None] | None = None
        """Adds to `marks` before this execution starts any work."""
        self.final_timeout: tuple[str, set[str]] | None = None
        """If the body's last event ended receives by time: its row, and the messages' names."""
        self.cancelled = False
        """Whether the body has received its cancellation."""
        self.last_timeout = 0
        """The row of the last asyncio timeout that fired."""
        self.moved_at = self._now()
        """When the body last got a result, or went on after real I/O."""
        self._main: BodyTask
        self._new: dict[Request, None] = {}
        """Requests without a recorded result that were not started yet."""
        self._started: dict[Request, None] = {}
        self._started_max = 16
        self._receives: list[Request] = []
        """Those that were asked for since the last result."""
        self._expired: Request | None = None
        """A timeout that must fire before the work that was asked for after it may start."""
        self._is_overdue = False
        """The next timer belongs to a `wait_for` whose deadline has passed by the clock."""
        self._sleep_id = 0
        """Identifies the latest call of `asyncio.sleep` among those of its task."""
        self._cancellation: Request | None = None
        self._stalled_at: float | None = None
        self._wake_timer = NO_TIMER
        self._max_wait = ReplayTimeout(self._history, is_bounded=self._executor is None)
        self._scheduled = self._has_unrecorded_timeout = False
        self._last: Outcome | None = None
        """The outcome of a cancelled main task, while other tasks still clean up."""
        self._context = Context()

    def start(self, id_: str, main: Coroutine[Any, Any, None]) -> None:
        """Start the body's main task."""
        self._main = self.scheduler.start(id_, main)
        if CANCEL in self._history.rows:
            self.cancel()
        self.wake()

    def wake(self) -> None:
        """Look again soon: a result, a message or real I/O has arrived."""
        if not self._scheduled and not self.outcome.done():
            self._scheduled = True
            self._loop.call_soon(self._pump, context=self._context)

    def restart_held_waits(self) -> None:
        """Give waits that were held back for a move their full time, if they may limit a step."""
        if any(request.kind in ("step", "timer") and not request.is_sleep for request in self._new):
            for request in self._new.keys() - self._history.deferred:
                request.asked_at = self._now()
        self.wake()

    def cancel(self) -> None:
        """Cancel the body, at the recorded point or after the results that it has."""
        if self._cancellation is None:
            self._cancellation = self.request("cancel", CANCEL)
            self._cancellation.origin = StepRow(0, 0, self._version, "", code=self._code)
            self._history.match(self._cancellation)
            self._max_wait.is_cancelled = self._cancellation.recorded is None
            self.wake()

    def is_idle(self, most: BlockedOn) -> bool:
        """Whether the body has no work of its own, and no more than `most` can wake it."""
        busy = self._new or self._stalled_at is not None or self._cancellation is not None
        if busy or self.outcome.done() or self.scheduler.has_plain_timers():
            return False
        return self.scheduler.blocked() <= most

    @property
    def task(self) -> asyncio.Task[Any] | None:
        """The body's main task, until it has ended."""
        return self._main.task

    def unfinished(self) -> list[str]:
        """Return the names of the steps that the body waits for."""
        return [one.name for one in self._started if one.kind == "step" and not one.done()]

    # --- requests ---------------------------------------------------------------------------------

    def request(
        self, kind: Kind, name: str = "", of: str = "", seconds: float | None = None
    ) -> Request:
        """Create a request, to be completed and passed to `ask`."""
        request = Request(loop=self._loop)
        request.kind = kind
        request.name = name
        request.of = of
        request.seconds = None if seconds is None else min(seconds, FOREVER_MS / 2000)
        return request

    def ask(self, request: Request) -> None:
        """Match a request of the body with its row, or queue it as new work."""
        scheduler = self.scheduler
        history = self._history
        before = last_step.get()
        strand = scheduler.current
        call = request.call
        before = OWN if call and call.is_implicit else before
        if strand is None:  # a task that bypassed the task factory
            strand = self._main
            scheduler.io_count += not scheduler.inside
            self.wake()
        # The arguments of a task that does I/O itself may differ because the world has changed.
        unordered = call is not None and history.raced and not strand.did_io
        request.asked_at = self._now()
        request.io_count = scheduler.io_count
        request.strand_id = strand.id
        request.follows_io = strand.did_io
        request.origin = StepRow(
            0,
            0,
            self._version,
            before,
            asked=-1 if self._has_unrecorded_timeout else history.position,
            place=strand.id if call else strand.place(_wait_key(request.kind, request.of, before)),
            code=self._code,
            io_ms=math.ceil(scheduler.io_s * 1000),
            raced=history.raced,
            race=strand.race,
            args=digest(simple_text(call.args)) if call and unordered else 0,
            io_order=scheduler.io_order if unordered else 0,
            cleanup=strand.cleans_up or sys.exception() is not None,
            seconds=request.seconds,
            checksum=request.sleep_id,
            path=request.path if call else strand.lineage.path(f"{request.kind} {request.of}"),
            winners=strand.winners,
            arguments=request.arguments,
        )
        if request.kind == "receive":
            self._receives.append(request)
        self.final_timeout = None
        history.match(request)
        if request.recorded is None or not request.recorded.ended:
            self._new[request] = None
            request.on_cancel = self._new.pop
        if request.recorded is not None:
            self._stalled_at = None
        if history.race_differs(request):
            why = f"a race before {label(request.name)} had a different winner originally"
            self.end(Outcome(mismatch=f"{why}. {RACE_HINT}"))

    def recorded_timeout(self, seconds: float) -> float:
        """Return a timeout for `wait_for` that is positive if it was in the first execution."""
        if (strand := self.scheduler.current) is None:
            return seconds
        had_time = self._history.had_time_left(*_next_timer(strand), last_step.get())
        has_time = seconds > 0 if had_time is None else had_time
        # asyncio creates the timer, so this cannot reach `_timer` as an argument.
        self._is_overdue = seconds <= 0
        return max(seconds, TIMEOUT_MIN_S) if has_time else 0.0

    def recorded_delay(self, seconds: float, module: str) -> float:
        """Return a delay for `asyncio.sleep` that is positive if it was in the first execution.

        A sleep without time only yields, and leaves no row. So each call gets an ID, which shows
        whose the next row is. The calls of a library may vary, and are counted by their `module`.
        """
        if (strand := self.scheduler.current) is None:
            return seconds
        self._sleep_id = strand.lineage.path(f"sleep {module}")[0]
        if seconds <= 0 and self._history.has_slept(*_next_timer(strand), self._sleep_id):
            return TIMEOUT_MIN_S
        return seconds

    def _timer(self, seconds: float, is_sleep: bool, fire: Callable[[], object]) -> Request:
        request = self.request("timer", seconds=max(0.0, seconds))
        request.is_sleep = is_sleep
        request.fire = fire
        if is_sleep:
            request.sleep_id = self._sleep_id
            request.has_rivals = self.scheduler.task_count > 1
        request.is_expired = (seconds <= 0 or self._is_overdue) and not is_sleep
        if self._is_overdue and seconds <= 0:
            self._expired_waits.append(request)
        self._is_overdue = False
        self.ask(request)
        return request

    # --- handing over -----------------------------------------------------------------------------

    def _pump(self) -> None:
        try:
            busy = self._hand_over()
        except Exception as error:
            self.fail(error)
            return
        finally:
            self._scheduled = False
            self.scheduler.run_started()
        if busy:
            self.wake()

    def _hand_over(self) -> bool:
        until = self._now() + BUSY_S
        for _ in range(RESULTS_AT_ONCE):
            if not self.scheduler.settle() or self._now() > until:
                return True
            if self.outcome.done():
                return False
            spins = self.scheduler.spins
            if not self._advance() or spins:
                return spins
        return True

    def _advance(self) -> bool:
        """Give the settled body its next event. Returns False if there is none yet."""
        history = self._history
        if self._last is not None and not any(one.origin.cleanup for one in self._outstanding()):
            self.end(self._last)
            return False
        found = history.take()
        if found is None and (adopted := history.adopt(self._new)):
            for request in adopted:
                request.on_cancel = None
                del self._new[request]
            return True
        if found is not None:
            self._deliver(*found)
            return True
        if history.missing:
            return self._stall(history.missing, "")
        if history.unasked and (objection := history.objection(self._new)):
            return self._stall(*objection)
        for request in self._startable() if self.start_checks else ():
            if (check := self.start_checks.get(request.name)) and (reason := check()):
                self.end(Outcome(mismatch=reason))
                return False
        if self._executor is not None:
            self._stalled_at = None
            self._wake_at(min((one.due_at for one in history.deferred), default=math.inf))
            return self._advance_live(self._executor)
        ahead = {} if self._new else history.not_reached()
        if ahead:
            return self._stall(ahead, None)
        self.end(Outcome())
        return False

    def _advance_live(self, executor: Executor) -> bool:
        cancellation = self._cancellation
        expired = self._expired_waits
        if cancellation is not None and not self.cancelled:
            starts = [] if cancellation in self._started else [cancellation]
        else:
            starts = self._startable() if self._new else []
        if starts and self.on_first_start is not None:
            self.on_first_start(self.marks)
            self.on_first_start = None
        if (starts or self.marks or expired) and executor.prepare(self.marks, expired):
            refused = [not self._start(executor, request) for request in starts]
            if any(refused):
                return True
        if not executor.commits_wait and self._release_io():
            return True
        found = None if expired else executor.next_result()
        if found is None:
            return not executor.commits_wait and self._release_io()
        self._has_unrecorded_timeout |= found[1] is None and not found[0].is_sleep
        self._deliver(*found)
        return True

    def _startable(self) -> list[Request]:
        """Return the new requests, up to a timeout that has expired and will cancel later ones."""
        starts: list[Request] = []
        if self._expired is None or self._expired.done():
            for request in self._new:
                if request not in self._history.deferred or request.due_at <= self._now():
                    starts.append(request)
                if request.is_expired:
                    break
        return starts

    def _start(self, executor: Executor, request: Request) -> bool:
        self._new.pop(request, None)
        request.on_cancel = None
        self._expired = request if request.is_expired else None
        try:
            executor.start(request)
        except LimitExceeded as error:
            self.scheduler.push(request.set_exception, error)
            return False
        self._started[request] = None
        if len(self._started) > self._started_max:  # drop those that were cancelled
            self._started = {one: None for one in self._started if not one.done()}
            self._started_max = 2 * len(self._started) + 16
        return True

    def _deliver(self, request: Request, row: StepRow | None) -> None:
        history = self._history
        scheduler = self.scheduler
        self.moved_at = self._now()
        self._started.pop(request, None)
        is_relevant = self._receives or request.kind == "receive"
        self.final_timeout = self._timeout_of_receives(request, row) if is_relevant else None
        if row is None:
            scheduler.io_count += 1
        else:
            self._stalled_at = None
            scheduler.io_s = 0.0
            history.position = max(history.position, row.number)
            if row.before != OWN:
                history.after_step = history.position
        if not request.done():
            self.cancelled |= request.kind == "cancel"
            if row is not None and request.kind == "timer" and not request.is_sleep:
                self.last_timeout = row.number
            scheduler.push(self._resolve, request, row or request.origin, first=True)
        elif request.kind != "step" and row is not None and history.is_strict(row):
            why = f"{label(request.name)} won a race the first time, and loses it now"
            self.end(Outcome(mismatch=f"{why}. {RACE_HINT}"))

    def _timeout_of_receives(
        self, request: Request, row: StepRow | None
    ) -> tuple[str, set[str]] | None:
        """Return the value of `final_timeout` after this result."""
        names = {receive.of for receive in self._receives if not receive.done()}
        self._receives.clear()
        if row is None or request.kind in ("step", "cancel") or request.is_expired:
            return None
        if request.kind == "receive":
            return None if row.error is None else (request.name, names | {request.of})
        # An overall timeout is older than the receives, and further messages do not extend it.
        return (request.name, names) if request.origin.asked == self._history.position else None

    def _resolve(self, request: Request, row: StepRow) -> None:
        if request.done():  # the execution has ended meanwhile
            return
        request.set_result(row)
        if request.fire is not None:
            request.fire()
        elif request.kind == "cancel" and self._main.task is not None:
            self._main.task.cancel()

    def _outstanding(self) -> list[Request]:
        requests = (*self._new, *self._started, *self._history.requests())
        return [request for request in requests if not request.done()]

    def _release_io(self) -> bool:
        if not self.scheduler.release_io():
            return False
        self.moved_at = self._now()
        if not self._history.raced:
            has_timer = any(one.kind == "timer" for one in self._outstanding())
            self._history.raced = has_timer or self.scheduler.task_count > 1
        return True

    # --- a body that does not ask for what was recorded -------------------------------------------

    def _stall(self, rows: Mapping[str, StepRow], objection: str | None) -> bool:
        """Wait for the body to ask for these rows.

        Args:
            rows: What is missing.
            objection: Why the execution is stopped if it does not ask. With "" the rows are
                postponed instead, and with None it ends without a mismatch.
        """
        now = self._now()
        if self._stalled_at is None:
            self._stalled_at = now
        if self._release_io():
            return True
        sleeps = self._max_wait.timers_to_fire(rows.values(), self._new)
        first = min(sleeps, key=lambda request: request.due_at, default=None)
        if first is not None and first.due_at <= now:
            del self._new[first]
            first.on_cancel = None
            self._deliver(first, None)
            return True
        blocked = self.scheduler.blocked()
        wait_s = self._max_wait.seconds(
            rows.values(), self._new, blocked, is_final=bool(objection), sleeps=bool(sleeps)
        )
        until = self._stalled_at + wait_s
        if now < until:
            self._wake_at(min(until, math.inf if first is None else first.due_at))
        elif objection != "":
            self.end(Outcome(mismatch=objection or ""))
        else:
            self._max_wait.has_expired |= wait_s > 0
            self._history.postpone()
            return True
        return False

    def _wake_at(self, time: float) -> None:
        self._wake_timer.cancel()
        if time < math.inf:
            self._wake_timer = self._loop.call_later(max(0.001, time - self._now()), self.wake)

    # --- finishing --------------------------------------------------------------------------------

    def end_if_replayed(self, outcome: Outcome) -> None:
        """End with the outcome of the main task, unless it got there on another path."""
        if self.cancelled and self.scheduler.task_count > 1:
            self._last = outcome  # `gather` returns as soon as one of its tasks has ended
            for request in self._outstanding():
                if request.fire is None and not request.origin.cleanup:
                    request.cancel()
            return
        objection = None if outcome.mismatch else self._history.objection(())
        self.end(outcome if objection is None else Outcome(mismatch=objection[1]))

    def fail(self, error: BaseException) -> None:
        """End the execution because this host cannot go on with it."""
        if not self.outcome.done():
            self.outcome.set_exception(error)
            self._close(is_final=False)

    def end(self, outcome: Outcome) -> None:
        """End the execution, and cancel whatever the body still waits for."""
        if not self.outcome.done():
            self.outcome.set_result(outcome)
            self._close(is_final=outcome != Outcome() and not outcome.mismatch)

    def _close(self, *, is_final: bool) -> None:
        self.failures.close(is_final=is_final)
        self._wake_at(math.inf)
        self.scheduler.close()
        if self._main.task is not None:
            self._main.task.cancel()
        for request in self._outstanding():
            if request.fire is None:
                request.cancel()
            elif not request.done():  # its task may outlive the body
                left_s = max(0.001, request.due_at - self._now())
                timer = self._loop.call_later(left_s, request.fire)
                request.on_cancel = lambda _, timer=timer: timer.cancel()
