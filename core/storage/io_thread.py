"""A thread for disk I/O that gets the GIL promptly even beside a busy event loop.

It runs one job at a time. Submit the next job only after the previous one has completed.
"""

from collections.abc import Callable
from queue import SimpleQueue
from threading import Lock, Thread


class IoThread[J]:
    """Calls `do(job)` for each job, and finally `at_end()`, on its own thread."""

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
        """Release the GIL until the thread has taken its job, for at most `wait_s` seconds.

        A loop that never sleeps retakes the GIL before another thread can wake up, in the worst
        case for seconds. Only a real wait hands it over.
        """
        if self._waiting_to_start.acquire(timeout=wait_s):
            self._waiting_to_start.release()

    def stop(self) -> None:
        """Finish the submitted jobs and stop the thread."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self, do: Callable[[J], object], at_end: Callable[[], object]) -> None:
        while (job := self._jobs.get()) is not None:
            self._waiting_to_start.release()
            do(job)
        at_end()
