"""Retries with exponential backoff.

An update that may have happened is retried only under its request ID, so that it takes effect once.
If any attempt may have been applied, a failed call reports an unknown outcome.
"""

import asyncio
import math
import numbers
import random
from collections.abc import Awaitable, Callable, Sequence
from copy import copy
from dataclasses import KW_ONLY, dataclass
from types import TracebackType, UnionType
from typing import Any, Final, cast, get_args

from quorate.core.errors import (
    AgentError,
    Cancelled,
    CircularAsk,
    InvariantBroken,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    Unavailable,
    UsageError,
)

DELAY_MAX_S: Final = 10
"""The default of `delay_max`, unless `delay` is longer."""
ErrorClasses = type[Exception] | tuple[type[Exception], ...] | UnionType


class Retry:
    """A retry policy with exponential backoff.

    The wait starts at `delay` seconds and doubles up to `delay_max`. Jitter shortens each wait by
    up to 50%. After `Overloaded`, the wait is at least the error's `retry_after`, up to
    `delay_max`. Two errors are never retried: a `UsageError`, and an update that may have happened
    and has no request ID.

    Args:
        tries: The maximum number of attempts, including the first.
        delay: Seconds to wait after the first failure.
        delay_max: The longest wait in seconds. Defaults to 10, or to `delay` if that is longer.
        on: The exceptions to retry: a class, or a tuple or union of classes. Defaults to all.

    Raises:
        UsageError: `tries` is less than 1, a delay is negative or infinite, or `on` is not made of
            exception classes.

    Example:
        ```python
        retry = Retry(5, delay=0.1, delay_max=10, on=ConnectionError)
        text = await retry.call(fetch, "https://example.com")
        ```
    """

    __slots__ = ("delay", "delay_max", "on", "tries")

    def __init__(
        self,
        tries: int = 5,
        *,
        delay: float = 0.1,
        delay_max: float | None = None,
        on: ErrorClasses = Exception,
    ) -> None:
        if type(tries) is not int or tries < 1:
            raise UsageError(f"tries must be an integer of at least 1, not {tries!r}")
        if delay_max is None:
            delay_max = max(DELAY_MAX_S, delay) if _is_seconds(delay) else DELAY_MAX_S
        if not _is_seconds(delay) or not _is_seconds(delay_max):
            raise UsageError(
                f"delay and delay_max must be finite seconds, 0 or more, not {delay!r} and "
                f"{delay_max!r}"
            )
        self.tries = tries
        self.delay = delay
        self.delay_max = delay_max
        self.on = check_classes("on", on)

    def __repr__(self) -> str:
        names = " | ".join(one.__name__ for one in error_classes(self.on))
        more = "" if self.on is Exception else f", on={names}"
        return f"Retry({self.tries}, delay={self.delay:g}, delay_max={self.delay_max:g}{more})"

    async def call[*Ts, R](self, fn: Callable[[*Ts], Awaitable[R]], *args: *Ts) -> R:
        """Await `fn(*args)`, and retry until it succeeds or the attempts are used up.

        Args:
            fn: A coroutine function.
            *args: Its positional arguments.

        Returns:
            The result of the first successful attempt.

        Raises:
            Exception: The error of the last attempt, or the first error that is not retried.
            OutcomeUnknown: The last attempt had no effect, but an earlier one may have been
                applied.
        """

        def attempt(_left_s: float) -> Awaitable[R]:
            return fn(*args)

        return await _repeated(self, attempt, self._repeats, math.inf, random.random)

    async def request[R](
        self,
        attempt: Callable[[float], Awaitable[R]],
        *,
        request_id: str,
        timeout_s: float,
        chance: Callable[[], float],
    ) -> R:
        """Retry one idempotent request after `Unavailable` errors, as the `retry=` argument does.

        Args:
            attempt: Sends the request, always under the same ID. It receives the seconds left.
            request_id: The request ID, which is copied into an `OutcomeUnknown`.
            timeout_s: Seconds for all attempts together.
            chance: Returns a random number from 0 to 1, for jitter.

        Returns:
            The result of the first successful attempt.

        Raises:
            OutcomeUnknown: No attempt succeeded, but one may have been applied.
            Exception: Otherwise, the error of the last attempt.
        """

        def repeats(error: Exception) -> bool:
            return isinstance(error, Unavailable) and isinstance(error, self.on)

        try:
            return await _repeated(self, attempt, repeats, timeout_s, chance)
        except OutcomeUnknown as error:
            error.request_id = request_id
            raise

    def _repeats(self, error: Exception) -> bool:
        # Unlike background work, a call does not retry `CircularAsk`.
        if not isinstance(error, self.on) or is_permanent(error) or isinstance(error, CircularAsk):
            return False
        if isinstance(error, AgentError | OutcomeUnknown) or not isinstance(error, QuorateError):
            return True
        return error.outcome == "not_applied"


@dataclass(slots=True)
class Backoff:
    """Surrounds one attempt of an internal retry loop: suppresses its error, and then waits.

    The loop states for how long the work is wanted, and returns from the block on success:

        while not group.stopped:
            async with Backoff(AGAIN_S, unless=RemovedFromCluster):
                return await attempt()
    """

    first_s: float
    """The wait after the first failure."""
    _: KW_ONLY
    max_s: float = 0.0
    """If given, the wait doubles up to this. All attempts must then share one instance."""
    on: ErrorClasses = Unavailable
    """The errors to retry."""
    unless: ErrorClasses = ()
    """The subclasses of `on` that are raised."""
    gives_up: Callable[[Any], bool] = lambda error: False
    """Returns whether to raise an error that would be retried, such as after a deadline."""
    on_error: Sequence[Callable[[Any], object]] = ()
    """Each is called with an error that will be retried, before the wait."""
    _failures: int = 0

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        if not isinstance(error, self.on) or isinstance(error, self.unless) or self.gives_up(error):
            return False
        for report in self.on_error:
            report(error)
        self._failures += 1
        await asyncio.sleep(backoff_s(self._failures, self.first_s, self.max_s or self.first_s))
        return True


class OutcomeTracker:
    """A block that no error leaves as `not_applied` once the call may have had an effect.

    Every loop that continues after a write may have been applied runs inside one.
    The error keeps its class, because callers handle `Stopped` or `AgentNotFound` by class.

    Args:
        may_be_applied: Whether the call may have had an effect before the block.
        converts: Replace `Unavailable` and `Cancelled` by `OutcomeUnknown` instead.
    """

    __slots__ = ("_converts", "_request_id", "may_be_applied")

    def __init__(self, *, may_be_applied: bool = False, converts: bool = False) -> None:
        self.may_be_applied = may_be_applied
        self._converts = converts
        self._request_id = ""

    def record(self, error: BaseException) -> None:
        """Record the error of an attempt that is followed by another."""
        if isinstance(error, QuorateError) and error.outcome != "not_applied":
            self.may_be_applied = True
            self._request_id = error.request_id if isinstance(error, OutcomeUnknown) else ""

    def __enter__(self) -> OutcomeTracker:
        return self

    def __exit__(
        self, kind: object, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        is_denial = isinstance(error, QuorateError) and error.outcome == "not_applied"
        if not (self.may_be_applied and is_denial):
            return
        if not isinstance(error, Unavailable | Cancelled):
            vars(error)["outcome"] = "unknown"  # the program's own class may be frozen
        elif self._converts:
            text = f"{error}; an earlier attempt may have been applied"
            raise OutcomeUnknown(text, request_id=self._request_id) from error
        else:
            unknown = copy(error)  # a stopped host raises one error object for many calls
            unknown.outcome = "unknown"
            raise unknown from error


def is_permanent(error: BaseException) -> bool:
    """Return whether another attempt would fail the same way, or could repeat an update.

    Args:
        error: What user code raised. An exception group is permanent if one of its members is.
    """
    if members := group_members(error):
        return any(is_permanent(one) for one in members)
    if isinstance(error, AgentError):  # the program's own class may define any attribute
        return False
    if isinstance(error, OutcomeUnknown):
        return not error.request_id
    return isinstance(error, UsageError) and not isinstance(error, CircularAsk)  # depends on timing


def group_members(error: BaseException) -> tuple[BaseException, ...]:
    """Return the members of an exception group, or nothing for another error."""
    if not isinstance(error, BaseExceptionGroup):
        return ()
    return tuple(cast("BaseExceptionGroup[BaseException]", error).exceptions)


def _is_seconds(value: object) -> bool:
    return isinstance(value, numbers.Real) and 0 <= float(value) < math.inf


def error_classes(on: object) -> list[Any]:
    """Return the classes in a value of `Retry.on`, which may be a tuple or a union."""
    if isinstance(on, tuple | UnionType):
        parts = get_args(on) if isinstance(on, UnionType) else cast("tuple[object, ...]", on)
        return [one for part in parts for one in error_classes(part)]
    return [on]


def check_classes(option: str, given: ErrorClasses) -> ErrorClasses:
    """Validate an option that takes exception classes. Raises `UsageError`."""
    for cls in error_classes(given):
        if not (isinstance(cls, type) and issubclass(cls, BaseException)):
            raise UsageError(
                f"{option}= takes an exception class or a tuple of them, not {given!r:.60}"
            )
    return given


def backoff_s(failures: int, first_s: float, max_s: float, jitter: float = 0.0) -> float:
    """Return the wait before the next attempt: exponential backoff with jitter.

    Args:
        failures: How many attempts in a row have failed, from 1.
        first_s: The wait after the first failure. It doubles with each further one.
        max_s: The longest wait.
        jitter: A random number from 0 to 1, which shortens the wait by up to half.
    """
    return min(max_s, first_s * 2.0 ** min(max(failures - 1, 0), 60)) * (1 - jitter / 2)


def retry_of(given: Retry | int | None) -> Retry | None:
    """Convert a `retry=` argument: 3 becomes `Retry(3)`. Raises `UsageError`."""
    return given if given is None or isinstance(given, Retry) else Retry(given)


async def _repeated[R](
    retry: Retry,
    attempt: Callable[[float], Awaitable[R]],
    repeats: Callable[[Exception], bool],
    timeout_s: float,
    chance: Callable[[], float],
) -> R:
    now = asyncio.get_running_loop().time
    until = now() + timeout_s
    with OutcomeTracker(converts=True) as outcome:
        for left in reversed(range(retry.tries)):
            try:
                return await attempt(until - now())
            except Exception as error:
                jitter = chance()
                wait_s = backoff_s(retry.tries - left, retry.delay, retry.delay_max, jitter)
                if isinstance(error, Overloaded) and error.retry_after:
                    wait_s = max(wait_s, min(error.retry_after * (1 + jitter / 2), retry.delay_max))
                if not left or not repeats(error) or now() + wait_s >= until:
                    raise
                outcome.record(error)
                await asyncio.sleep(wait_s)
                if now() >= until:  # the event loop was busy
                    raise
    raise InvariantBroken("a call was retried with no attempts")
