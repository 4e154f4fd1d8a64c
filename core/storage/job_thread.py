"""A thread that waits for a disk, and gets the interpreter lock from a busy loop in time.

The law of this file: one job at a time; the next is given when the last has been answered.
"""

from __future__ import annotations

from collections.abc import Callable
from queue import SimpleQueue
from threading import Lock, Thread
from typing import Generic, TypeVar

J = TypeVar("J")


class JobThread(Generic[J]):
    """`do(job)` for each, and `at_end()` last, all on the thread."""

    def __init__(
        self, name: str, do: Callable[[J], object], at_end: Callable[[], object] = lambda: None
    ) -> None:
        self._jobs: SimpleQueue[J | None] = SimpleQueue()
        self._waiting_to_start = Lock()
        self._thread = Thread(target=self._run, args=(do, at_end), name=name, daemon=True)
        self._thread.start()

    def give(self, job: J) -> None:
        self._waiting_to_start.acquire(blocking=False)
        self._jobs.put(job)

    def let_start(self, wait_s: float) -> None:
        """Gives up the interpreter lock until the thread took its job, at most `wait_s` seconds.

        A loop that never sleeps takes the interpreter lock back faster than another thread wakes
        up, for seconds in the worst case: only a real wait hands it over.
        """
        if self._waiting_to_start.acquire(timeout=wait_s):
            self._waiting_to_start.release()

    def stop(self) -> None:
        """Ends the thread after what it was given."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self, do: Callable[[J], object], at_end: Callable[[], object]) -> None:
        while (job := self._jobs.get()) is not None:
            self._waiting_to_start.release()
            do(job)
        at_end()
