"""What the command writes, as a terminal may have it.

The law of this file: keys, names and values are text of strangers. No control character of theirs
reaches a terminal, and none of their line ends makes a line: they are shown the way JSON writes
them, so that JSON stays what it was.
"""

from __future__ import annotations

import re
import shlex
import sys
from typing import Final

_CONTROLS: Final = (
    r"\x00-\x1f\x7f-\x9f"  # they move the cursor, colour, retitle, answer as if typed
    r"\u2028\u2029\u202a-\u202e\u2066-\u2069"  # they break lines, and turn their direction round
    r"\ud800-\udfff"  # they cannot be written at all
)
HIDDEN: Final = re.compile(f"[{_CONTROLS}]")
SHORT: Final = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}


def _shown(found: re.Match[str]) -> str:
    return SHORT.get(found[0]) or f"\\u{ord(found[0]):04x}"


def line(text: str) -> str:
    """Text of others within a line of ours."""
    return HIDDEN.sub(_shown, text)


def lines(text: str) -> str:
    """Text whose line ends are ours."""
    return "\n".join(map(line, text.split("\n")))


def word(text: str) -> str:
    """Text as one word of a shell, to be typed again."""
    if not HIDDEN.search(text):
        return shlex.quote(text)
    quoted = text.replace("\\", r"\\").replace("'", r"\'")
    return f"$'{line(quoted)}'"


def say(text: str, *, error: bool = False, end: str = "\n") -> None:
    """Print, at once."""
    print(lines(text), end=end, file=sys.stderr if error else sys.stdout, flush=True)
