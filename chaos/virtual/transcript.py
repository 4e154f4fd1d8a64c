"""The transcript of a run: its hash, to compare runs, and its last lines, to trace a failure.

A line must depend only on the seed. It must not contain memory addresses or real time, or depend on
the iteration order of a set.
"""

import hashlib
from collections import deque
from collections.abc import Callable

LAST_LINES_MAX = 60


class Transcript:
    """An append-only log of events. `echo` receives every line as it is written."""

    def __init__(
        self, now: Callable[[], float], echo: Callable[[str], object] | None = None
    ) -> None:
        self._now = now
        self._echo = echo
        self._hash = hashlib.blake2b(digest_size=16)
        self._last: deque[str] = deque(maxlen=LAST_LINES_MAX)
        self.lines = 0

    def note(self, *words: object) -> None:
        """Record a notable event, such as a fault, a leader change or a finding."""
        line = f"{self._now():9.4f} " + " ".join(map(str, words))
        self._take(line)
        self._last.append(line)

    def trace(self, *words: object) -> None:
        """Record a detail, which is hashed but shown only in a full transcript."""
        text = words[0] if len(words) == 1 else " ".join(map(str, words))
        self._take(f"{self._now():9.4f} {text!s}")

    def _take(self, line: str) -> None:
        self.lines += 1
        self._hash.update(line.encode() + b"\n")
        if self._echo is not None:
            self._echo(line)

    @property
    def hash(self) -> str:
        """The hash of all lines so far, as 32 hex digits."""
        return self._hash.copy().hexdigest()

    def last(self) -> list[str]:
        """Return the last notable lines, oldest first."""
        return list(self._last)
