"""Decides which objects need a blocking wrapper, and which user functions run in threads.

A facade is an API object that must be used on the event loop. Any other object is a value and is
returned unchanged. Both the handles and the generator of `quorate/sync.pyi` follow these rules.
"""

import inspect
from collections.abc import AsyncIterable, Awaitable, Callable
from copy import copy
from functools import lru_cache, partial, update_wrapper
from typing import Any, Final

from quorate.core.calls.retry import Retry
from quorate.hosts.user_code.call_user_code import call_in_thread

WITHOUT_COROUTINES: Final = frozenset(
    {"AgentProxy", "Asks", "Followed", "LocalLayer", "Partition", "Tells"}
)
"""Facades that cannot be recognized by an `async def` method."""
TAKE_WORK: Final = frozenset(
    {"get_or_compute", "keep_registered", "pipeline", "shards", "singleton", "work"}
)
"""Methods that take user functions, which may block."""


@lru_cache(maxsize=1024)
def is_facade(cls: type) -> bool:
    """Return whether instances of the class must be used on the event loop."""
    if issubclass(cls, Retry):  # an argument, whose `call` needs no host
        return False
    own = [one for one in cls.__mro__ if one.__module__.startswith("quorate.")]
    return issubclass(cls, AsyncIterable | Awaitable) or any(
        one.__name__ in WITHOUT_COROUTINES
        or any(map(inspect.iscoroutinefunction, vars(one).values()))
        for one in own
    )


@lru_cache(maxsize=1024)
def own_bases(cls: type) -> frozenset[str]:
    """Return the names of quorate's classes that a class is or inherits. It imports none."""
    return frozenset(
        base.__name__ for base in cls.__mro__ if base.__module__.startswith("quorate.")
    )


class _InThread:
    """Runs a function in a thread. It keeps the function's annotations and compares by it."""

    def __init__(self, function: Callable[..., Any]) -> None:
        update_wrapper(self, function, updated=())
        self._function = function

    async def __call__(self, *args: Any, **named: Any) -> Any:
        return await call_in_thread(partial(self._function, **named), *args)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _InThread) and other._function == self._function

    def __hash__(self) -> int:
        return hash(self._function)


def in_threads(given: Any) -> Any:
    """Wrap an argument of a `TAKE_WORK` method so that its function runs in a thread."""
    if "Stage" in own_bases(given.__class__):
        stage = copy(given)
        stage.fn = _InThread(given.fn)
        return stage
    return _InThread(given) if callable(given) else given
