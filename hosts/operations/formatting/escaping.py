"""Escapes the command's output so that it is safe to show in a terminal.

Keys, names and values are untrusted. Their control characters and newlines are written as JSON
escapes, which also keeps JSON output valid.
"""

import json
import re
import shlex
import sys
from typing import Final

_CONTROLS: Final = (
    r"\x00-\x1f\x7f-\x9f"  # Can move the cursor, set colours or the title, or fake input.
    r"\u2028\u2029\u202a-\u202e\u2066-\u2069"  # Break lines or reverse the text direction.
    r"\ud800-\udfff"  # Lone surrogates cannot be encoded.
)
HIDDEN: Final = re.compile(f"[{_CONTROLS}]")
SHORT: Final = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}


def _shown(found: re.Match[str]) -> str:
    return SHORT.get(found[0]) or f"\\u{ord(found[0]):04x}"


def line(text: str) -> str:
    """Escape untrusted text, including its newlines."""
    return HIDDEN.sub(_shown, text)


def lines(text: str) -> str:
    """Escape text but keep its newlines."""
    return "\n".join(map(line, text.split("\n")))


def word(text: str) -> str:
    """Quote text as one shell word that the user can paste."""
    if not HIDDEN.search(text):
        return shlex.quote(text)
    quoted = text.replace("\\", r"\\").replace("'", r"\'")
    return f"$'{line(quoted)}'"


def json_text(value: object) -> str:
    """Return JSON on one line, with characters beyond ASCII as they are."""
    return json.dumps(value, ensure_ascii=False)


def echo(text: str, *, error: bool = False, end: str = "\n") -> None:
    """Print escaped text and flush."""
    if stream := sys.stderr if error else sys.stdout:  # A closed stream is None.
        print(lines(text), end=end, file=stream, flush=True)
