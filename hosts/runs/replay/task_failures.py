"""Tracks whether the errors that ended a body's tasks were delivered to the body's code.

asyncio marks an error as retrieved when code awaits or inspects its future. However, `gather`,
`shield` and `cancel()` set that mark too, so theirs is postponed until the execution ends.
"""

import asyncio
import sys
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from quorate.hosts.runs.replay import asyncio_internals as internals
from quorate.hosts.runs.replay.stack_inspection import module_of


class TaskFailures:
    """The failed tasks of one execution, and the futures of `gather` and `shield` around them."""

    def __init__(self) -> None:
        self._rows: WeakKeyDictionary[asyncio.Future[Any], set[int]] = WeakKeyDictionary()
        """The numbers of the rows that led to each future's error."""
        self._last_tasks: dict[int, asyncio.Future[Any]] = {}
        """The last task that each of those rows has ended."""
        self._postponed: dict[asyncio.Future[Any], list[asyncio.Future[Any]]] = {}
        """The futures whose mark is postponed, each with the outer futures that took its error."""
        self._is_closed = self._is_discarded = False
        self._unseen: set[int] = set()
        """The rows of `_last_tasks` whose errors `note_main_step` has not found delivered."""
        self._main_steps: list[str] = []
        self._seen_before: dict[int, int] = {}
        """For the other rows, the index of the first of `_main_steps` after the delivery."""

    def watch(self, future: asyncio.Future[Any], rows: set[int]) -> None:
        """Track a future that is about to end with an error. `rows` led to that error."""
        self._rows[future] = rows
        if isinstance(future, asyncio.Task):
            self._last_tasks.update(dict.fromkeys(rows, future))
            self._unseen |= rows - self._seen_before.keys()
        # A subclass would not do, because the application's task factory chooses the class.
        future.exception = partial(self._exception, future)
        future.cancel = partial(self._cancel, future)
        if self._is_discarded:
            # `gather` fails with a cancelled task's error without calling its `exception()`.
            future.cancelled = partial(self._cancelled, future)
            future.add_done_callback(_mark_retrieved)

    def note_main_step(self, name: str) -> None:
        """Note a step of the body's main task, which may react to the errors collected so far."""
        for number in tuple(self._unseen):
            if not getattr(self._last_tasks[number], internals.UNRETRIEVED):
                self._unseen.remove(number)
                self._seen_before[number] = len(self._main_steps)
        if self._seen_before:
            self._main_steps.append(name)

    def main_steps_after(self, causes: set[int]) -> list[str]:
        """Return the main task's steps since the code has collected one of these failures."""
        starts = [self._seen_before[n] for n in causes & self._seen_before.keys()]
        return self._main_steps[min(starts) :] if starts else []

    def with_undelivered(self, causes: set[int]) -> set[int]:
        """Return the rows that ended the run, and the later failures that its code never got."""

        def is_undelivered(future: asyncio.Future[Any]) -> bool:
            # Code that handles the error of a `gather` has handled it for all of its tasks.
            return getattr(future, internals.UNRETRIEVED) and all(
                is_undelivered(outer)
                or (getattr(outer, internals.ERROR) and causes & self._rows.get(outer, set()))
                for outer in self._postponed.get(future, ())
            )

        first = min(causes, default=sys.maxsize)
        return causes | {
            n for n, task in self._last_tasks.items() if n > first and is_undelivered(task)
        }

    def close(self, *, is_final: bool) -> None:
        """Let asyncio log the unretrieved errors, unless a later execution may handle them."""
        self._is_closed = True
        self._is_discarded = not is_final
        for future in self._postponed if is_final else self._rows:
            _mark_retrieved(future)

    def _exception(self, future: asyncio.Future[Any]) -> BaseException | None:
        if (outer := self._watch_outer(future)) and self._postpone_mark(future, outer):
            return getattr(future, internals.ERROR)
        return type(future).exception(future)

    def _cancel(self, future: asyncio.Future[Any], msg: object = None) -> bool:
        return not self._postpone_mark(future) and type(future).cancel(future, msg)

    def _cancelled(self, future: asyncio.Future[Any]) -> bool:
        self._watch_outer(future)
        return type(future).cancelled(future)

    def _watch_outer(self, future: asyncio.Future[Any]) -> asyncio.Future[Any] | None:
        """Track the future of the `gather` or `shield` that is reading this one.

        Returns that future, unless it collects errors and so delivers them.
        """
        caller = sys._getframe(2)  # pyright: ignore[reportPrivateUsage]
        variables = caller.f_locals if module_of(caller) == internals.TASKS else {}
        if (outer := variables.get(internals.OUTER)) is not None and not outer.done():
            self.watch(outer, self._rows.get(future, set()))
        return None if variables.get(internals.COLLECTS) else outer

    def _postpone_mark(self, future: asyncio.Future[Any], *outers: asyncio.Future[Any]) -> bool:
        if self._is_closed or not future.done() or not self._rows.get(future):
            return False
        self._postponed.setdefault(future, []).extend(outers)
        return True


def _mark_retrieved(future: asyncio.Future[Any]) -> None:
    setattr(future, internals.UNRETRIEVED, False)
