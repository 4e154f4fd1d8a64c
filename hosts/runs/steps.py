"""The functions that a durable method can call: `quorate.step`, `receive`, `sleep` and others.

Each call applies to the run whose body makes it, including from tasks that the body created.
"""

import math
import sys
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from contextvars import ContextVar
from types import CodeType, EllipsisType
from typing import (
    Any,
    NamedTuple,
    NoReturn,
    Protocol,
    TypeForm,
    overload,
)

from quorate.core.calls.retry import Retry, retry_of
from quorate.core.errors import UsageError
from quorate.core.values.typed import UNTYPED, check_type
from quorate.core.values.value_checks import zero_if_passed
lazy from quorate.hosts.agents.model.hooks import OnCancel
lazy from quorate.hosts.runs.output import EventChannel


class StepCall(NamedTuple):
    """The arguments of `quorate.step`."""

    fn: Callable[..., Any]
    args: tuple[Any, ...] = ()
    retry: Retry | None = None
    timeout_s: float | None = None
    undo: Callable[[Any], object] | None = None
    undo_retry: Retry | None = None
    is_internal: bool = False
    """Whether it only records or awaits a run or a job, and runs no user code."""
    on_cancel: OnCancel | None = None
    is_implicit: bool = False
    """Whether it records a plain call. Other rows do not depend on it, and it is not counted."""
    compares_arguments: bool = True
    """Whether a replay with other arguments suspends the run."""

    @property
    def finishes(self) -> bool:
        """Whether any cancellation lets the attempt in progress finish."""
        return self.on_cancel == "finish"

    @property
    def finishes_for_undo(self) -> bool:
        """Whether it does so to be undone, unless it is a turn or a child run."""
        return self.on_cancel is None and self.undo is not None


class Steps(Protocol):
    """The operations of a run that its body can call."""

    id: str
    retries: int
    generation: int
    events: Callable[[], EventChannel | None]
    """Returns the run's "events" channel, or None if this execution writes nothing."""

    @property
    def calls(self) -> Any: ...  # a `BodyScope`, whose module imports this one
    def section(self, label: str, /) -> AbstractContextManager[str]: ...
    async def step(self, name: str, call: StepCall, /) -> Any: ...
    async def receive(self, name: str, kind: Any, timeout_s: float | None, /) -> Any: ...
    async def sleep(self, seconds: float, /) -> None: ...
    def is_recorded(self, name: str, /) -> bool: ...
    def is_cancelled(self) -> bool: ...
    def yield_often(self) -> None: ...
    def recorded_timeout(self, seconds: float, /, *, is_done: bool) -> float: ...
    def recorded_delay(self, seconds: float, module: str, /) -> float: ...
    def patched(self, name: str, caller: CodeType, /) -> bool: ...
    def continue_as_new(self, args: tuple[Any, ...], kwargs: dict[str, Any], /) -> NoReturn: ...


current_run: ContextVar[Steps | None] = ContextVar("quorate_run", default=None)
"""Set while a body runs, outside of its steps."""
step_variable: ContextVar[object] = ContextVar("quorate_step", default=None)
"""`call_scopes.current_step`, whose type cannot be imported here."""
last_step: ContextVar[str] = ContextVar("quorate_last_step", default="")
"""The last step whose result this task, or its parent task, received."""


def is_in_run() -> bool:
    """Return whether the calling code belongs to a body or a step."""
    return current_run.get() is not None or step_variable.get() is not None


def _run_of(what: str) -> Steps:
    run = current_run.get()
    if run is None:
        raise UsageError(
            f"{what} can be called only from a @quorate.durable method of an agent, outside its "
            "steps"
        )
    return run


def check_seconds(what: str, given: object) -> float | None:
    """Validate an optional non-negative duration. Raises `UsageError`."""
    if given is None:
        return None
    if isinstance(given, bool) or not isinstance(given, int | float) or not 0 <= given < math.inf:
        raise UsageError(f"{what}: expected a non-negative number of seconds, not {given!r:.60}")
    return given


def _check_wait(what: str, given: object) -> float | None:
    return check_seconds(what, zero_if_passed(given))


@overload
async def step[*Ts, R](
    name: str,
    fn: Callable[[*Ts], Awaitable[R]],
    *args: *Ts,
    retry: Retry | int | None = None,
    timeout: float | None = None,
    undo: Callable[[R], object] | None = None,
    undo_retry: Retry | int | None = None,
    on_cancel: OnCancel | None = None,
) -> R: ...
@overload
async def step[*Ts, R](
    name: str,
    fn: Callable[[*Ts], R],
    *args: *Ts,
    retry: Retry | int | None = None,
    timeout: float | None = None,
    undo: Callable[[R], object] | None = None,
    undo_retry: Retry | int | None = None,
    on_cancel: OnCancel | None = None,
) -> R: ...
async def step(
    name: str,
    fn: Callable[..., Any] | EllipsisType = ...,
    *args: Any,
    retry: Retry | int | None = None,
    timeout: float | None = None,
    undo: Callable[[Any], object] | None = None,
    undo_retry: Retry | int | None = None,
    on_cancel: OnCancel | None = None,
) -> Any:
    """Call `fn(*args)` once in this run, and record its result or its exception.

    A method of the agent itself runs as a turn, and its writes to `self.state` are committed with
    the result. Any other function runs concurrently with the agent's messages, and a plain (not
    async) one runs in a thread. A step that a crash interrupted is executed again, under the same
    `quorate.request_id`.

    Args:
        name: The name of the step, unique within the run.
        fn: The function.
        *args: Its arguments.
        retry: The number of attempts, or a `Retry`. With it, the step also waits for an open
            breaker or a rate limit, which uses no attempt. Permanent errors are not retried.
        timeout: Seconds for each attempt. For a method of the agent, it replaces `turn_timeout_s`.
        undo: A compensation, called with the result if the run later fails or is cancelled. Steps
            are undone in reverse order.
        undo_retry: Like `retry`, for `undo`. Defaults to 8 attempts, 0.5 to 30 seconds apart.
        on_cancel: With `"finish"`, a cancellation lets the attempt in progress finish, so that it
            can be undone. With `"stop"`, it cancels an async function at once. By default, a step
            with `undo` finishes, unless it is a child run or a method of the agent.

    Returns:
        The result of `fn`, from the journal if the step has finished before.

    Raises:
        Exception: The exception that `fn` raised.
        Timeout: The last attempt took too long. Its `outcome` is `unknown`, unless the step is a
            method of the agent, which is rolled back.
        CompareFailed: The step would overwrite a key that has changed since the body read it,
            or a step that returned a value.
        UsageError: The call is outside a durable method, or the name was already used.
        LimitExceeded: The result is too large, or the run has too many steps.
    """
    if fn is ...:  # the overloads require it
        raise TypeError(
            "quorate.step() needs a name and a function: write "
            'quorate.step("name", function, *args)'
        )
    run = _run_of("quorate.step()")
    if callable(name):
        raise UsageError(
            'the name of the step is missing: write quorate.step("name", function, *args)'
        )
    if not callable(fn):
        raise UsageError(f"step {name!r:.60}: give it a function and its arguments, not {fn!r:.60}")
    if undo is not None and not callable(undo):
        raise UsageError(f"step {name!r:.60}: undo= takes a function, not {undo!r:.60}")
    limit_s = None if timeout is None else check_seconds(f"step {name!r:.60}, timeout=", timeout)
    if undo is None and undo_retry is not None:
        raise UsageError(f"step {name!r:.60}: undo_retry= needs undo=")
    if on_cancel not in (None, "stop", "finish"):
        raise UsageError(
            f'step {name!r:.60}: on_cancel= is "stop" or "finish", not {on_cancel!r:.60}'
        )
    call = StepCall(
        fn, args, retry_of(retry), limit_s, undo, retry_of(undo_retry), False, on_cancel
    )
    return await run.step(name, call)


async def own_step[*Ts, R](
    name: str, fn: Callable[[*Ts], Awaitable[R]], *args: *Ts, retry: Retry | None = None
) -> R:
    """Like `step`, for quorate's own steps whose arguments contain the current time."""
    call = StepCall(fn, args, retry, compares_arguments=False)
    return await _run_of("quorate.step()").step(name, call)


async def receive[V = Any](
    name: str, *, type: TypeForm[V] = UNTYPED, timeout: float | None = None
) -> V:
    """Wait for the next message that `run.send(name, value)` sends to this run.

    A `receive` that is cancelled leaves the message for the next one.

    Args:
        name: The name of the message.
        type: The type of its value.
        timeout: Seconds, counted from when the run first reached this call. No limit by default.
            A negative number counts as 0.

    Returns:
        The value.

    Raises:
        Timeout: Nothing was sent in time.
        WrongType: The value does not fit `type`.
        UsageError: The call is outside a durable method.
    """
    run = _run_of("quorate.receive()")
    return await run.receive(name, check_type(type), _check_wait("receive(timeout=)", timeout))


async def sleep(seconds: float) -> None:
    """Pause a run. The wait is durable: a failover or a restart does not reset it.

    Args:
        seconds: The duration, counted from when the run first reached this call. A negative
            number counts as 0, so `sleep(due - time.time())` waits until a given time.

    Raises:
        UsageError: The call is outside a durable method, or `seconds` is not a finite number.
    """
    run = _run_of("quorate.sleep()")
    wait_s = _check_wait("sleep()", seconds)
    if wait_s is None:
        raise UsageError("sleep() needs a number of seconds, not None")
    await run.sleep(wait_s)


def patched(name: str) -> bool:
    """Choose between old and new code, so that a durable method can change while runs are open.

    Args:
        name: The name of the change. Its result is recorded before the next step or wait starts,
            and is the same in each replay from then on.

    Returns:
        False if the run had passed this point under code without this call, otherwise True.

    Raises:
        UsageError: The call is outside a durable method.
    """
    caller = sys._getframe(1).f_code  # pyright: ignore[reportPrivateUsage]
    return _run_of("quorate.patched()").patched(name, caller)


def continue_as_new(*args: Any, **kwargs: Any) -> NoReturn:
    """End this execution, and restart the method with new arguments and an empty journal.

    The run keeps its ID and the messages that it has not received. Its finished steps are final:
    they are not undone if the run fails later.

    Args:
        *args: The positional arguments of the next execution.
        **kwargs: The keyword arguments of the next execution.

    Raises:
        UsageError: The call is outside a durable method.
        TypeError: The method does not take these arguments.
    """
    _run_of("quorate.continue_as_new()").continue_as_new(args, kwargs)
