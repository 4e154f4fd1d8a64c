"""`@quorate.blocking`: agent methods that run in a thread pool (see `activation/thread_pools.py`).

Such a method can use its arguments and the object's attributes. APIs that belong to the event loop,
such as `self.state`, raise an error in the thread. Nothing would await them there, so their effects
would be lost silently.
"""

import asyncio
import functools
import inspect
from collections.abc import Callable, Coroutine
from threading import get_ident
from typing import Any, Final, NamedTuple

from quorate.core.errors import UsageError
from quorate.core.overload_errors import NOT_STARTED, OverloadTimeout
from quorate.core.structures.type_guards import is_int
from quorate.hosts.agents.model.turn import current_turn

BLOCKING: Final = "__quorate_blocking__"
POOL: Final = "default"
POOL_CHARS_MAX: Final = 100

THREADS: Final[set[int]] = set()
"""The threads of this process that are currently running a blocking method."""


class PoolOptions(NamedTuple):
    """The thread pool of a blocking method."""

    pool: str
    concurrency: int | None
    """The size of the pool. None leaves it to the other methods that use the pool."""


def blocking[**P, R](
    *, pool: str = POOL, concurrency: int | None = None
) -> Callable[[Callable[P, R]], Callable[P, Coroutine[Any, Any, R]]]:
    """Run a plain (not async) method of an agent in a thread, so that it may block.

    All callers await the method, including the agent's own methods. The method cannot use
    `self.state` or other calls that act on the cluster. See `docs/reference/agents.md`.

    Args:
        pool: The name of a thread pool on the host.
        concurrency: The size of that pool. Defaults to 8, unless another method sets it.

    Returns:
        A decorator for the method.

    Raises:
        UsageError: An argument is invalid, or the decorated method is async.
    """
    if not isinstance(pool, str) or not pool.isprintable() or not 0 < len(pool) <= POOL_CHARS_MAX:  # pyright: ignore[reportUnnecessaryIsInstance]
        raise UsageError(f"pool= must be a name of up to {POOL_CHARS_MAX} characters, not {pool!r}")
    if concurrency is not None and not is_int(concurrency, 1):
        raise UsageError(f"concurrency= must be a whole number above 0, not {concurrency!r}")
    options = PoolOptions(pool, concurrency)

    def mark(method: Callable[P, R]) -> Callable[P, Coroutine[Any, Any, R]]:
        if not inspect.isfunction(method):
            raise UsageError("write @quorate.blocking() with parentheses, above a plain method")
        if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method):
            raise UsageError(
                f"{method.__qualname__} is async, but @quorate.blocking needs a plain method: "
                "write it as def"
            )

        @functools.wraps(method)
        async def run(*args: P.args, **kwargs: P.kwargs) -> R:
            has_started = False

            def body() -> R:
                nonlocal has_started
                has_started = True
                return method(*args, **kwargs)

            activation: Any = getattr(args[0], "_activation", None) if args else None
            if activation is None:  # a unit test without a host
                return await asyncio.to_thread(body)
            try:
                return await activation.host.pools.run(options, body, activation)
            except OverloadTimeout as refusal:
                turn = current_turn.get()
                called = turn and activation.cls.methods.get(turn.message.method)
                if not has_started and called and called.function is run:  # not as a helper
                    vars(refusal)[NOT_STARTED] = True
                raise

        setattr(run, BLOCKING, options)
        return run

    return mark


def refuse_in_thread(what: str) -> None:
    """Raise `UsageError` if called from the thread of a blocking method."""
    if get_ident() in THREADS:
        raise UsageError(
            f"{what} can be used only on the event loop, but this method runs in a thread "
            "(@quorate.blocking): use it in an async method that awaits this one"
        )
