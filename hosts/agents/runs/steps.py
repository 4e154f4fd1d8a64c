"""What the body of a durable method may ask for: `quorate.step`, `receive`, `sleep`, `emit`.

The law of this file: the face only. Whatever is asked belongs to the run whose body asks, also from
tasks that it made.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from contextvars import ContextVar
from typing import Any, Protocol, TypeVar, TypeVarTuple

from quorate.core.errors import UsageError
from quorate.core.retry import Retry, retry_of

R = TypeVar("R")
T = TypeVar("T")
Ts = TypeVarTuple("Ts")


class Steps(Protocol):
    """The run whose body asks."""

    id: str

    def section(self, label: str, /) -> AbstractContextManager[str]: ...
    async def step(
        self,
        name: str,
        fn: Callable[..., Any],
        args: tuple[Any, ...],
        retry: Retry | None,
        timeout_s: float | None,
        undo: Callable[[Any], Awaitable[object]] | None,
        /,
    ) -> Any: ...
    async def receive(self, name: str, kind: Any, timeout_s: float | None, /) -> Any: ...
    async def sleep(self, seconds: float, /) -> None: ...


current_run: ContextVar[Steps | None] = ContextVar("quorate_run", default=None)
"""Set while a body runs, outside of its steps."""
current_voice: ContextVar[Callable[[object], Awaitable[None]] | None] = ContextVar(
    "quorate_voice", default=None
)
"""Set while a step runs: takes what it emits."""
last_step: ContextVar[str] = ContextVar("quorate_last_step", default="")
"""The step whose result this task, or the one that made it, got last."""


def _run_of(what: str) -> Steps:
    run = current_run.get()
    if run is None:
        raise UsageError(
            f"{what} is for methods of agents that are marked @quorate.durable, and for what they "
            "call outside of steps"
        )
    return run


def check_seconds(what: str, given: object) -> float | None:
    """Raises `UsageError`."""
    if given is None:
        return None
    if isinstance(given, bool) or not isinstance(given, int | float) or not 0 <= given < math.inf:
        raise UsageError(f"{what}: seconds from 0 on, not {given!r:.60}")
    return given


async def step(
    name: str,
    fn: Callable[[*Ts], Awaitable[R]],
    *args: *Ts,
    retry: Retry | int | None = None,
    timeout: float | None = None,
    undo: Callable[[R], Awaitable[object]] | None = None,
) -> R:
    """`await fn(*args)`, once in this run: when it has ended, its result (or what it raised) is
    kept, and a later try of the run gets it from there.

    `name`: another one for each step of the run. A method of the agent itself runs as a turn, and
    what it writes to `self.state` is committed with the result; anything else runs beside the
    agent's messages. What was cut off in the middle is tried again, under the same
    `quorate.request_id`. `retry`: tries in all; `timeout`: seconds for each. `undo(result)`: called
    if the run fails or is cancelled later, the last step first.

    Raises what `fn` raised, `UsageError`, `LimitExceeded`, `StepsChanged`."""
    run = _run_of("quorate.step()")
    if not callable(fn):
        raise UsageError(f"step {name!r:.60}: give it a function and its arguments, not {fn!r:.60}")
    limit_s = check_seconds(f"step {name!r:.60}, timeout=", timeout)
    return await run.step(name, fn, args, retry_of(retry), limit_s, undo)


async def receive(name: str, *, type: type[T] = object, timeout: float | None = None) -> T:
    """The next value that `run.send(name, value)` brings to this run, however long that takes; a
    run that only waits is not in memory. Raises `Timeout` after so many seconds, `WrongType`."""
    run = _run_of("quorate.receive()")
    return await run.receive(name, type, check_seconds("receive(timeout=)", timeout))


async def sleep(seconds: float) -> None:
    """Go on so many seconds after this was first asked for, on whatever host."""
    run = _run_of("quorate.sleep()")
    wait_s = check_seconds("sleep()", seconds)
    if wait_s is None:
        raise UsageError("sleep(): how many seconds?")
    await run.sleep(wait_s)


async def emit(piece: object) -> None:
    """In a step: hand a piece to all who read the run with `async for`, now or later, on any host.
    Raises `UsageError`, `LimitExceeded`."""
    voice = current_voice.get()
    if voice is None:
        raise UsageError("quorate.emit() is for what runs as a quorate.step()")
    await voice(piece)
