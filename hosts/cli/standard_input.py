"""Reads standard input for all commands. Like settings files, it must be UTF-8."""

import io
import sys
from collections.abc import Iterator

from quorate.core.errors import LimitExceeded, UsageError
from quorate.hosts.settings.text_files import not_utf8
lazy from quorate.core.system import platform  # Most commands start faster without it.

INPUT_CHARS_MAX = 16 << 20
"""Four times the limit of a request, because the indentation of JSON is not sent."""


def open_input() -> io.BufferedReader:
    """Open standard input as bytes. Raises `UsageError`.

    The reader does not share the lock of `sys.stdin`, so a blocked thread cannot delay the exit.
    """
    if not sys.stdin:
        raise UsageError("standard input is closed")
    return open(sys.stdin.fileno(), "rb", closefd=False)


def read_lines(file: io.BufferedReader, *, as_one: bool = False) -> Iterator[str]:
    """Yield lines with their endings as they arrive, or all of them `as_one`, then close the file.

    Raises `UsageError`, and `LimitExceeded` without reading the rest of the input.
    """
    encoding = sys.stdin.encoding if file.isatty() else "utf-8-sig"
    try:
        with io.TextIOWrapper(file, encoding, newline="") as text:
            while line := (text.read if as_one else text.readline)(INPUT_CHARS_MAX + 1):
                if "\0" in line:  # ASCII text in a wider encoding is valid UTF-8
                    raise not_utf8("standard input")
                if len(line) > INPUT_CHARS_MAX:
                    raise LimitExceeded("standard input is over the limit of 4 MiB for a request")
                yield line
                if as_one:  # a terminal would wait for a second end of input
                    return
    except UnicodeDecodeError:
        raise not_utf8("standard input") from None


def is_piped() -> bool:
    """Return whether standard input is open and is not a terminal."""
    return bool(sys.stdin) and not sys.stdin.isatty()


def has_piped_input() -> bool:
    """Return whether a pipe or file has data now, without consuming any."""
    return is_piped() and platform.has_data(sys.stdin)
