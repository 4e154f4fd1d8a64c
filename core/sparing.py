"""What keeps a log short: what lasts is said once, and of a flood only the beginning. Pure.

The law of this file: bounded memory, whatever is said and by whom.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any, Final, Generic, TypeVar

T = TypeVar("T")

LINES_MAX: Final = 10
"""Of one kind, within `WINDOW_S`."""
WINDOW_S: Final = 60.0
QUIET_S: Final = 300.0
"""What did not happen for so long is news again."""
KNOWN_KEYS_MAX: Final = 1024


class Lasting:
    """Tells what begins from what goes on."""

    def __init__(self) -> None:
        self._seen_at: dict[int, float] = {}

    def begins(self, what: Hashable, now: float) -> bool:
        """It happened. Whether that is news."""
        key = hash(what)
        last = self._seen_at.pop(key, None)
        self._seen_at[key] = now
        if len(self._seen_at) > KNOWN_KEYS_MAX:
            del self._seen_at[next(iter(self._seen_at))]
        return last is None or now - last > QUIET_S


class Sometimes(Generic[T]):
    """Says a line, unless it said `lines_max` of them lately. Then, at the end of the window, it
    says `rest(how many were left out, the last of them)`."""

    def __init__(
        self,
        say: Callable[[T], None],
        rest: Callable[[int, T], T],
        call_later: Callable[[float, Callable[[], None]], Any],
        lines_max: int = LINES_MAX,
    ) -> None:
        self._say, self._rest, self._call_later = say, rest, call_later
        self._lines_max = lines_max
        self._lines = 0
        self._left_out: T | None = None
        self._end: Any = None

    def line(self, line: T) -> None:
        if self._end is None:
            self._end = self._call_later(WINDOW_S, self.flush)
        self._lines += 1
        if self._lines <= self._lines_max:
            self._say(line)
        else:
            self._left_out = line

    def flush(self) -> None:
        """Begin anew."""
        if self._end is not None:
            self._end.cancel()
        if self._left_out is not None:
            self._say(self._rest(self._lines - self._lines_max, self._left_out))
        self._end, self._lines, self._left_out = None, 0, None
