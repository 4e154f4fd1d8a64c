"""Passes completion callbacks from the storage thread to the owning thread.

Each callback runs once, on the owning thread. It is run by whichever comes first: the event loop's
wake-up, a poll, or a blocking wait.
"""

from collections.abc import Callable
from contextlib import suppress
from queue import Empty, SimpleQueue

from quorate.core.errors import UsageError

Post = Callable[[Callable[[], object]], object]
"""Runs a callback soon on the owning thread; callable from any thread
(`loop.call_soon_threadsafe`).
"""


class Completions:
    """A queue of callbacks. Without an event loop, `post` is None and only `wait` and `take` run
    them.
    """

    def __init__(self, post: Post | None) -> None:
        self._post = post
        self._left: SimpleQueue[Callable[[], object]] = SimpleQueue()

    @property
    def has_loop(self) -> bool:
        return self._post is not None

    def leave(self, answer: Callable[[], object]) -> None:
        """Queue a callback from any thread. A closed event loop is ignored."""
        self._left.put(answer)
        if self._post is not None:
            with suppress(RuntimeError):
                self._post(self.take)

    def soon(self, callback: Callable[[], object]) -> None:
        """Schedule a callback from the owning thread."""
        if self._post is None:
            raise UsageError("this store was opened without `post`: use commit_blocking()")
        self._post(callback)

    def take(self) -> bool:
        """Run one queued callback, and return whether there was one."""
        if self._left.empty():  # only this thread removes callbacks
            return False
        self._left.get_nowait()()
        return True

    def wait(self, wait_s: float | None = None) -> None:
        """Run one callback, waiting up to `wait_s` seconds for it. None means no limit."""
        try:
            answer = self._left.get(timeout=wait_s)
        except Empty:
            return
        answer()
