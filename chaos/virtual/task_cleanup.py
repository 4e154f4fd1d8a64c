"""Closes the code that a simulation leaves suspended.

Otherwise the garbage collector runs its `finally` blocks at some later time, inside whichever task
is running then, which may belong to another test.
"""

import gc
import sys
from collections.abc import Coroutine, Generator, Iterable
from contextlib import contextmanager, suppress
from types import CoroutineType, GeneratorType
from typing import Any
from weakref import WeakKeyDictionary

CLOSE_ATTEMPTS_MAX = 100
"""How often a piece of code is closed. Each `await` in its cleanup takes another attempt."""


class GeneratorTracker:
    """Tracks the async generators of one simulation, which closing their tasks does not end."""

    def __init__(self) -> None:
        self._generators: WeakKeyDictionary[Any, None] = WeakKeyDictionary()

    @contextmanager
    def tracking(self) -> Generator[None]:
        """Track every async generator that starts during the block."""
        before = sys.get_asyncgen_hooks()
        sys.set_asyncgen_hooks(firstiter=self._generators.setdefault)
        try:
            yield
        finally:
            sys.set_asyncgen_hooks(*before)

    def close(self, coroutines: Iterable[Coroutine[Any, Any, Any]]) -> None:
        """Close the tracked generators and the coroutines of tasks, and ignore their errors."""
        generators = [one for one in self._generators if one.ag_frame is not None]
        # Closing a task does not always reach the generator that it is waiting for.
        # Only the pending `asend` or `athrow` object does.
        waiting = [one for one in generators if one.ag_running]
        calls = [one for one in gc.get_referrers(*waiting) if _is_call(one)] if waiting else []
        for call in calls:
            _interrupt(call)
        with self.tracking():  # cleanup code can start more generators
            for coroutine in coroutines:
                _close(coroutine)
            for generator in list(self._generators):
                if generator.ag_frame is not None:
                    _interrupt(generator.asend(None))


def _is_call(one: object) -> bool:
    return type(one).__name__ in ("async_generator_asend", "async_generator_athrow")


def _interrupt(call: Any) -> None:
    with suppress(BaseException):
        for _ in range(CLOSE_ATTEMPTS_MAX):
            call.throw(GeneratorExit())


def _close(work: Any, seen: frozenset[int] = frozenset()) -> None:
    """Close the innermost coroutine first: its caller would drop it if its cleanup waits."""
    seen, is_generator = seen | {id(work)}, type(work).__name__ == "generator"
    for _ in range(CLOSE_ATTEMPTS_MAX):
        # Unlike `cr_await`, the referents include a coroutine that a wrapper drives by hand.
        for inner in (*gc.get_referents(work), getattr(work, "coroutine", None)):
            if type(inner) in (CoroutineType, GeneratorType) and id(inner) not in seen:
                _close(inner, seen)
        with suppress(BaseException):
            if not is_generator:  # its owner closes it
                work.close()
            return
