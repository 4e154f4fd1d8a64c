"""Reads standard input for all commands, in the same encodings as settings files."""

from __future__ import annotations

import io
import sys
from collections.abc import Iterator

from quorate.core.errors import UsageError
from quorate.hosts.settings.text_files import encoding_of


def open_input() -> io.BufferedReader:
    """Open standard input as bytes. Raises `UsageError`.

    The reader does not share the lock of `sys.stdin`, so a blocked thread cannot delay the exit.
    """
    if not sys.stdin:
        raise UsageError("standard input is closed")
    return open(sys.stdin.fileno(), "rb", closefd=False)


def read_lines(file: io.BufferedReader, what: str = "standard input") -> Iterator[str]:
    """Yield lines with their endings as they arrive, then close the file. Raises `UsageError`."""
    encoding = sys.stdin.encoding if file.isatty() else encoding_of(file.peek(4))
    try:
        with io.TextIOWrapper(file, encoding, newline="") as text:
            for number, line in enumerate(text):
                if "\0" in line:  # UTF-16 that its first characters did not reveal
                    raise UsageError(f"{what} has a NUL character: convert it to UTF-8")
                yield line if number else line.removeprefix("\ufeff")
    except UnicodeDecodeError:
        raise UsageError(f"{what} is not valid {encoding.upper()}: convert it to UTF-8") from None


def is_piped() -> bool:
    """Return whether standard input is open and is not a terminal."""
    return bool(sys.stdin) and not sys.stdin.isatty()


def has_piped_input() -> bool:
    """Return whether a pipe or file has data now, without consuming any."""
    from quorate.core import platform  # Most commands start faster without it.

    return is_piped() and platform.has_data(sys.stdin)
