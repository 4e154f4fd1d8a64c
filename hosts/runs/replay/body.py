"""What a run's body can ask for, and how its main task ends."""

import asyncio
import inspect
from collections import Counter
from collections.abc import Callable, Coroutine, Generator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import lru_cache, partial
from hashlib import blake2b
from pathlib import Path
from types import CodeType
from typing import TYPE_CHECKING, Any, Final, NoReturn
from zlib import crc32

from quorate.core.calls.retry import group_members
from quorate.core.errors import AgentError, LimitExceeded, Timeout, Unavailable, UsageError
from quorate.core.machine.large_values import REFERENCE_BYTES
from quorate.core.overload_errors import BreakerTimeout, OverloadTimeout
from quorate.core.values import codec
from quorate.core.values.stored_values import read_as
from quorate.core.values.typed.results import answer_reader
from quorate.core.values.typed.type_hints import call_signature
from quorate.hosts.agents.model.argument_checksum import checksum
from quorate.hosts.agents.model.argument_digests import Digests, differ, digests_of
from quorate.hosts.agents.model.durable import answer_methods, is_proxy_method
from quorate.hosts.agents.model.envelope import UNDO_WAITS, decode_call, encode_call, error_of
from quorate.hosts.runs.body_calls import BodyCalls
from quorate.hosts.runs.call_scopes import BodyScope, current_step
from quorate.hosts.runs.old_runs import skips_needless_timers
from quorate.hosts.runs.replay.asyncio_internals import check_asyncio
from quorate.hosts.runs.replay.history import History, labels
from quorate.hosts.runs.replay.interface import Executor, Outcome
from quorate.hosts.runs.replay.requests import Request
from quorate.hosts.runs.replay.scheduler import outside_context
from quorate.hosts.runs.replay.sequencer import TIMEOUT_MIN_S, Sequencer
from quorate.hosts.runs.replay.stack_inspection import raising_line
from quorate.hosts.runs.replay.tasks import BodyTask
from quorate.hosts.runs.replay.version_markers import Patches
from quorate.hosts.runs.result_metadata import note_of, read_result, with_note
from quorate.hosts.runs.rows import (
    ACCEPTED,
    ENDING,
    FULL_WARNING,
    LOCK_WARNING,
    OWN,
    REACTIONS_MAX,
    WARNING,
    RunRow,
    StepRow,
    check_name,
    kind_of,
    label,
)
from quorate.hosts.runs.steps import StepCall, current_run, last_step
from quorate.hosts.runs.waiting_undo import MISTAKES, mark_of, origins, suggests_bug
from quorate.hosts.user_code.failures import text_of
from quorate.hosts.user_code.value_validation import encoded

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.hosts.agents.model.classes import AgentClass, Method
    from quorate.hosts.runs.output import EventChannel

REFUSALS_MAX: Final = 1000
"""The number of refused requests after which a body that keeps asking is ended."""


class _ContinueAsNew(BaseException):
    """Unwinds the body. It is not an `Exception`, so that error handlers let it pass."""

    def __init__(self, arguments: bytes) -> None:
        super().__init__("quorate.continue_as_new() was called")
        self.arguments = arguments


@lru_cache(maxsize=1024)
def _fingerprint(path: str, name: str, line: int, fallback: bytes) -> int:
    with suppress(OSError, ValueError):
        fallback = Path(path).read_bytes()
    return crc32(f"{name} {line}".encode(), crc32(fallback)) or 1


def fingerprint(method: Method | None) -> int:
    """Return a number that changes with the source file of a durable method."""
    function: Any = None if method is None else method.durable
    code = getattr(inspect.unwrap(function), "__code__", None)
    if code is None:
        return 1
    return _fingerprint(code.co_filename, code.co_qualname, code.co_firstlineno, code.co_code)


class Body:
    """One execution of a durable method. It implements `steps.Steps`.

    Args:
        cls: The agent's class.
        id_: The id of the run.
        run: Its row.
        rows: Its steps.
        now: The monotonic clock.
        executor: Does new work. Without one, the execution ends where the rows end.
        load: Returns a stored value, or the large value that it refers to.
        known_patches: The names that this host has seen the method pass to `patched`.
    """

    def __init__(
        self,
        cls: AgentClass,
        id_: str,
        run: RunRow,
        rows: dict[str, StepRow],
        now: Callable[[], float],
        executor: Executor | None,
        load: Callable[[bytes], bytes] = bytes,
        known_patches: set[str] | None = None,
    ) -> None:
        self.id = id_
        self.generation = run.generation
        self.retries = run.retries
        self.undos: dict[str, StepCall] = {}
        """The steps with an `undo` that the body has asked for."""
        self.cancelled_steps: list[str] = []
        """Those of them for which it has stopped waiting."""
        self.mistakes_fail = False
        """Whether `MISTAKES` in new work fail the run. Otherwise they suspend it."""
        self._cls = cls
        self._run = run
        self._load = load
        method = cls.methods.get(run.method)
        self._fails_on = method and method.policy.fails_on
        self._is_answer = run.method in answer_methods(cls.cls)
        """A chat's answer is never suspended, because it would hold up later questions."""
        if self._fails_on is None and self._is_answer:
            self._fails_on = Exception
        self._accepted = rows[ACCEPTED].number if ACCEPTED in rows else -1
        code = fingerprint(method)
        self.history = History(rows, cls.cls.version, code)
        self.events: Callable[[], EventChannel | None] = lambda: None
        self.sequencer = Sequencer(self.history, cls.cls.version, code, now, executor)
        known = set[str]() if known_patches is None else known_patches
        self._patches = Patches(rows, self.history, method and method.durable, known)
        self.sequencer.on_first_start = self._patches.begin
        if ENDING in rows:  # it goes on after all
            self.sequencer.marks[ENDING] = None
        self.warning: str = codec.decode_value(rows[WARNING].value) if WARNING in rows else ""
        """Names the first finished step that a replay has called with other arguments."""
        self._asked: set[str] = set()
        self._sections: Counter[str] = Counter()
        self._section_paths: dict[str, list[int] | None] = {}
        """The names of the sections so far, with their paths until their first steps."""
        self._raised: dict[int, tuple[BaseException, int]] = {}
        """The recorded errors that were raised in the body: id -> (error, number of its row)."""
        self._noticed: dict[int, tuple[BaseException, int]] = {}
        """The exceptions that the body has handled: id -> (exception, position at the time)."""
        self.sequencer.scheduler.on_task_error = self._on_task_error
        self.sequencer.scheduler.on_handling = self._notice
        self._refusals = 0
        self.calls = BodyScope(self, run, rows)
        self.on_full: Callable[[], object] = lambda: None
        """Called when the journal first has no room for a call of this execution."""
        self._is_full = False
        self.calls.matcher.on_full = self._warn_of_full_journal
        self._plain_calls: AbstractContextManager[object] = nullcontext()

    def record_plain_calls(self, group: Group | None) -> None:
        """Call this before `start`. A dry run has no group."""
        run = self._run
        self._plain_calls = BodyCalls(
            self.calls,
            group,
            run.owner(self.id),
            run.retry_id,
            self._refuse_claim,
            refuses_reads=run.refuses_reads,
        )

    def start(self, agent: object, around: AbstractContextManager[None]) -> asyncio.Future[Outcome]:
        """Start the method on `agent`, inside `around`, and return its outcome."""
        self.sequencer.start(f"{self.id} {self.generation}", self._main(agent, around))
        return self.sequencer.outcome

    def discard(self) -> None:
        """End this execution without an outcome."""
        self.sequencer.end(Outcome())

    # --- the main task ----------------------------------------------------------------------------

    async def _main(self, agent: object, around: AbstractContextManager[None]) -> None:
        last_step.set("")
        current_step.set(None)
        try:
            current_run.set(None)  # or the waits of the check would count as the body's
            check_asyncio()
            current_run.set(self)
            method, args, kwargs = self._bind(self._load(self._run.body))
        except Exception as error:
            self.sequencer.end(Outcome(error=error, mismatch=text_of(error)))
            return
        try:
            assert method.durable is not None
            with around, self._plain_calls:
                answer = await method.durable(agent, *args, **kwargs)
            if method.signature is not None:
                method.signature.check_answer(answer)
            data = encoded(answer, f"the result of run {self.id!r}")
            outcome = Outcome(answer=data, note=note_of(answer))
        except BaseException as error:
            if self.sequencer.scheduler.current is None or isinstance(error, KeyboardInterrupt):
                raise  # the coroutine is being closed, or the process ends
            outcome = self._failure(error)
        self.sequencer.end_if_replayed(outcome)

    def _bind(self, arguments: bytes) -> tuple[Method, tuple[Any, ...], dict[str, Any]]:
        self._cls.check_version(self._run.min_version)
        method = self._cls.method(self._run.method)
        what = f"{self._cls.kind}.{self._run.method}"
        if method.durable is None:
            raise UsageError(f"{what} is not marked @durable")
        args, kwargs = decode_call(arguments)
        if method.signature is not None:
            args, kwargs = method.signature.read(args, kwargs)
        try:
            _signature(method.durable).bind(None, *args, **kwargs)
        except TypeError as error:
            raise TypeError(f"{what} does not take the arguments of the run: {error}") from None
        return method, tuple(args), kwargs  # without the encoded arguments

    def _failure(self, error: BaseException) -> Outcome:
        leaves = list(_leaves(error))
        continues = [one.arguments for one in leaves if isinstance(one, _ContinueAsNew)]
        if len(continues) == len(leaves):
            return Outcome(arguments=continues[0])
        history = self.history
        ahead = {
            name: row
            for name, row in history.not_reached().items()
            if not history.precedes_retry(row) and row.before != OWN
        }
        if self.sequencer.scheduler.io_count and not isinstance(error, Unavailable | OSError):
            # Code that polls with real I/O may give up earlier than it did before.
            ahead = {
                name: row
                for name, row in ahead.items()
                if not history.is_strict(row)
                or (row.ended and kind_of(name) in ("step", "receive"))
            }
        if ahead and not self.sequencer.cancelled:
            why = f"{type(error).__name__}: {text_of(error)[:300]}"
            return Outcome(mismatch=f"the method raises {why}, before it reaches {labels(ahead)}")
        if not self.sequencer.cancelled and (bug := next(filter(self._is_bug, leaves), None)):
            why = f"{type(bug).__name__}: {text_of(bug)[:300]} at {raising_line(bug)}"
            return Outcome(mismatch=f"the method raises {why}", bug=bug)
        failures = self.sequencer.failures
        raised = set(self._causes(error, set()))
        noticed = (self._noticed.get(id(origin)) for origin in origins(error, set()))
        raised_after = min((position for _, position in filter(None, noticed)), default=None)
        return Outcome(
            error=error,
            causes=tuple(failures.with_undelivered(raised)),
            raised_after=raised_after,
            reactions=tuple(failures.main_steps_after(raised)[:REACTIONS_MAX]),
        )

    def _notice(self, error: BaseException) -> None:
        if isinstance(error, Exception):  # a cancellation has a row, or an exception as its cause
            self._noticed.setdefault(id(error), (error, self.history.position))

    def _is_bug(self, error: BaseException) -> bool:
        """Return whether the body's own code has raised an exception that suspends the run."""
        is_timeout = type(error) is TimeoutError and self.sequencer.last_timeout
        if is_timeout or id(error) in self._raised or isinstance(error, AgentError):
            return False
        if self._fails_on is not None:
            return isinstance(error, Exception) and not isinstance(error, self._fails_on)
        # A run that such an exception has suspended goes on waiting for the fix.
        awaits_fix = bool(self._run.suspended) and not self._run.suspended_for
        has_new_result = self.history.after_step > max(
            (row.number for row in self.history.rows.values()), default=0
        )
        fails = self.mistakes_fail and (has_new_result or not awaits_fix)
        return type(error) in MISTAKES and not fails

    def undo_waits(self, error: BaseException) -> bool:
        """Return whether this exception of the body leaves the run's undo to a person."""
        return bool(mark_of(error)) or suggests_bug(error, self._fails_on or ())

    def _warn_of_full_journal(self) -> None:
        if self._is_full:
            return
        self._is_full = True
        self.on_full()
        if FULL_WARNING not in self.calls.rows:
            self.sequencer.marks[FULL_WARNING] = codec.encode_value(
                "its journal has no room for a call or its result, so each replay reads afresh "
                "there. Move loops and large reads into a step, or call quorate.continue_as_new()"
            )

    def _refuse_claim(self, what: str) -> NoReturn:
        why = (
            f"its body asks for the {what}, which a move or a restart would release. Use "
            "@durable(exclusive=True), start the runs with key=, or take it inside a step"
        )
        # A run that 0.5.0 let take the lock, or whose undo cannot wait yet, must undo nothing.
        is_old = LOCK_WARNING in self.calls.rows or not self.mistakes_fail
        if is_old and self.sequencer.scheduler.current is not None:
            self.sequencer.end(Outcome(mismatch=why))
            raise asyncio.CancelledError
        error = UsageError(f"run {self.id!r}: {why}")
        vars(error)[UNDO_WAITS] = True
        raise error

    def _on_task_error(self, strand: BodyTask, error: BaseException) -> None:
        self._notice(error)  # other tasks may clean up before the main task gets it
        if strand.task is not None and (
            isinstance(error, Exception) or self.sequencer.scheduler.closed
        ):
            self.sequencer.failures.watch(strand.task, set(self._causes(error, set())))

    def _causes(self, error: BaseException | None, seen: set[int]) -> Generator[int]:
        """Yield the numbers of the rows whose results led to this exception."""
        while error is not None and id(error) not in seen:
            seen.add(id(error))
            if id(error) in self._raised:
                yield self._raised[id(error)][1]
                return  # what was being handled at that time is not the cause
            if type(error) is TimeoutError and self.sequencer.last_timeout:
                yield self.sequencer.last_timeout
                return
            if members := [row for leaf in _leaves(error) for row in self._causes(leaf, seen)]:
                yield from members
                return
            error = error.__cause__ or error.__context__

    # --- requests ---------------------------------------------------------------------------------

    async def step(self, name: str, call: StepCall) -> Any:
        """See `quorate.step`."""
        if check_name(name) in self._asked:
            raise UsageError(
                f"run {self.id!r} asks for step {name!r} twice: give each step a unique name, as "
                f"in f'{name}/{{number}}'"
            )
        if not call.is_internal:
            self.check_call(name, call.fn, *call.args)
        request = self.sequencer.request("step", name)
        request.call, request.context = call, outside_context()
        request.arguments = None if self._is_answer else _digests(call)
        request.reader = answer_reader(call.fn)
        if path := self._section_paths.get(section := name.rsplit("/", 2)[0]):
            request.path = path
            self._section_paths[section] = None
        if call.undo is not None:
            self.undos[name] = call
        try:
            return await self._result(request)
        except (asyncio.CancelledError, Timeout) as error:
            is_cancelled = not isinstance(error, Timeout)
            if is_cancelled and call.undo is not None:
                self.cancelled_steps.append(name)
            may_finish = call.finishes_for_undo and not is_proxy_method(call.fn)
            goes_on = is_cancelled and (call.finishes or may_finish)
            is_refusal = isinstance(error, OverloadTimeout | BreakerTimeout)
            if not (call.is_internal or goes_on or is_refusal):
                self.calls.cancel_awaited(name)
            raise

    def check_call(self, name: str, function: Any, /, *args: Any, **kwargs: Any) -> None:
        """Make wrong arguments a `TypeError` of the body, and not of its step."""
        if self._fails_on is Exception or self.is_recorded(name):
            return
        code = getattr(function, "__code__", None)  # a signature is too slow for every step
        count = len(args) + inspect.ismethod(function)
        if kwargs or not code or code.co_kwonlyargcount or code.co_argcount != count:
            with suppress(ValueError):  # a built-in function may have no signature
                call_signature(function, follow_wrapped=False).bind(*args, **kwargs)

    async def receive(self, name: str, kind: Any, timeout_s: float | None) -> Any:
        """See `quorate.receive`."""
        request = self.sequencer.request("receive", of=check_name(name), seconds=timeout_s)
        request.reader = partial(read_as, kind=kind, what=f"what was sent as {name!r}")
        return await self._result(request)

    async def sleep(self, seconds: float) -> None:
        """See `quorate.sleep`."""
        await self._result(self.sequencer.request("sleep", seconds=seconds))

    async def _result(self, request: Request) -> Any:
        sequencer = self.sequencer
        strand = sequencer.scheduler.current
        cleans_up = sequencer.scheduler.is_handling() or (strand is not None and strand.cleans_up)
        if sequencer.outcome.done() or (sequencer.cancelled and not cleans_up):
            await self._refuse(asyncio.CancelledError())
        if request.kind == "step":
            self._asked.add(request.name)
            if strand is not None and strand.is_main:
                sequencer.failures.note_main_step(request.name)
        sequencer.ask(request)
        if request.recorded is not None:
            self._compare_arguments(request, request.recorded)
        try:
            row = await request
        except LimitExceeded as error:
            await self._refuse(error)
        if not (request.call and request.call.is_implicit):
            last_step.set(request.name)
            if strand is not None:
                strand.lineage.last_result = request.name
        if row.error is not None:
            error = error_of(row.error)
            self._raised[id(error)] = error, row.number
            raise error
        data = row.value
        ahead = request.read_ahead
        request.read_ahead = None
        if ahead is not None and ahead[0] == data and not row.note:
            return ahead[1]
        try:
            value = codec.decode_with_bytes(
                self._load(data) if len(data) == REFERENCE_BYTES else data
            )
            value = with_note(value, row.note)
            if request.call and request.call.is_internal and (row.note or not request.reader):
                return value  # a child's result, which its proxy or handle reads
            return read_result(value, request.reader)
        except Exception as error:
            if row is not request.recorded or row.misfit:
                raise
            what = f"the recorded result of {label(request.name)}"
            sequencer.end(Outcome(mismatch=f"{what} does not fit its type: {text_of(error)[:300]}"))
            raise asyncio.CancelledError from None

    def _compare_arguments(self, request: Request, row: StepRow) -> None:
        if row.arguments is not None:
            if differ(row.arguments, request.arguments or digests_of((), {})):
                self.on_other_arguments(request.name, row.number)
            return
        is_comparable = row.checksum and row.number > self.history.retried
        if is_comparable and request.call and row.checksum != checksum(request.call.args):
            self.on_other_arguments(request.name, None)  # an earlier release has written the row

    def on_other_arguments(self, name: str, number: int | None) -> None:
        """Suspend the run, because a finished step or call has other arguments now.

        Args:
            name: Its name.
            number: Its place among the results. With None, the difference may be harmless, and the
                run only gets a warning.
        """
        is_ending = self._run.cancelled or self._run.error is not None  # it needs its clean-up
        if number is not None and number > self._accepted and not (is_ending or self._is_answer):
            why = (
                f"a replay called the finished step {name!r} with other arguments. Return random "
                "values and times from a step, and change the code under quorate.patched()"
            )
            self.sequencer.end(Outcome(mismatch=why, has_other_arguments=True))
        elif not self.warning:
            self.warning = (
                f"a replay called the finished step {name!r} with other arguments. Unless "
                "the code has changed, return random values and times from a step"
            )
            self.sequencer.marks[WARNING] = codec.encode_value(self.warning)

    async def _refuse(self, error: BaseException) -> NoReturn:
        """Raise the error, unless the body keeps swallowing it."""
        self._refusals += 1
        if self._refusals > REFUSALS_MAX + len(self._asked):
            self.sequencer.end(Outcome(error=error))
            if (strand := self.sequencer.scheduler.current) is not None:
                strand.is_abandoned = True
            await asyncio.sleep(0)
        raise error

    def is_recorded(self, name: str) -> bool:
        """Whether an earlier execution finished this step."""
        return name in self.history.rows

    def start_task(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Start a task of the body. Tasks that other parts of quorate create are not its own."""
        return asyncio.get_running_loop().create_task(work)

    def is_cancelled(self) -> bool:
        """Whether the body has received the cancellation of its run."""
        return self.sequencer.cancelled

    def yield_often(self) -> None:
        """Let the loop run after each round of callbacks. Every execution must call it alike."""
        self.sequencer.scheduler.rounds_at_once = 1

    def recorded_timeout(self, seconds: float, *, is_done: bool) -> float:
        """Return the timeout for a `wait_for`. `is_done` says that its future has finished."""
        if not is_done:
            return self.sequencer.recorded_timeout(seconds)
        # No row says whether this call set a timer, and later timers are numbered after it. So it
        # always sets one.
        return seconds if skips_needless_timers(self._run) else max(seconds, TIMEOUT_MIN_S)

    def recorded_delay(self, seconds: float, module: str) -> float:
        """See `Sequencer.recorded_delay`."""
        return self.sequencer.recorded_delay(seconds, module)

    def patched(self, name: str, caller: CodeType) -> bool:
        """See `quorate.patched`."""
        return self._patches.answer(check_name(name), caller, self.sequencer.marks)

    def continue_as_new(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> NoReturn:
        """See `quorate.continue_as_new`."""
        arguments = encode_call(args, kwargs, self._run.method)
        self._bind(arguments)
        raise _ContinueAsNew(arguments)

    @contextmanager
    def section(self, label: str) -> Generator[str]:
        """Name a part of the body whose steps are `NAME/KIND/NUMBER`, alike in every execution."""
        before = last_step.get()
        name = f"{label}-{blake2b(before.encode(), digest_size=4).hexdigest()}" if before else label
        self._sections[name] += 1
        name += f".{self._sections[name]}" if self._sections[name] > 1 else ""
        # In a run from Python 3.11, `wait_for` hid steps from `last_step`: prefer a recorded name.
        strand = self.sequencer.scheduler.current
        path = strand and strand.lineage.path(f"section {label}")
        if path and (first_step := self.history.row_on(path)):
            name = first_step.rsplit("/", 2)[0]
        while name in self._section_paths:
            name += "+"
        self._section_paths[name] = path
        try:
            yield name
        finally:
            last_step.set(name)


def _digests(call: StepCall) -> Digests | None:
    function: Any = call.fn
    if call.is_internal or not call.compares_arguments:
        return None
    if isinstance(function, partial):  # a step takes no keywords itself
        return digests_of((*function.args, *call.args), function.keywords)
    return digests_of(call.args, {}) if call.args else None


@lru_cache(maxsize=1024)
def _signature(function: Callable[..., Any]) -> inspect.Signature:
    return call_signature(function, follow_wrapped=False)


def _leaves(error: BaseException) -> Generator[BaseException]:
    if not (members := group_members(error)):
        yield error
    for one in members:
        yield from _leaves(one)
