"""Validators for single arguments of commands. Each raises `UsageError` or `LimitExceeded`."""

from enum import StrEnum
from typing import Any, Final

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.machine import limits

KEY_BYTES_MAX: Final = limits.KEY_BYTES_MAX
IDS_MAX: Final = limits.IDS_MAX
SHARDS_PREFIX: Final = "quorate.shards/"
SHARD_SEPARATOR: Final = "#"
"""The parts of the names of the elections that `shards.py` uses."""


def text(what: str, value: Any, bytes_max: int, bytes_min: int = 1) -> None:
    if type(value) is not str and not isinstance(value, StrEnum):  # it is encoded as its value
        raise UsageError(f"the {what} must be a str, not {type(value).__name__}")
    try:
        size_bytes = len(value.encode())
    except UnicodeEncodeError as error:
        raise UsageError(f"the {what} {value[:40]!r} is not valid Unicode: {error}") from error
    if size_bytes < bytes_min:
        raise UsageError(f"the {what} is empty: give it at least one character")
    if size_bytes > bytes_max:
        raise LimitExceeded(
            f"the {what} {value[:40]!r} has {size_bytes} bytes, {bytes_max} at most: shorten it"
        )


def namespace(value: Any) -> None:
    if type(value) is not str or not value.isascii() or len(value) > limits.NAMESPACE_BYTES_MAX:
        text("namespace", value, limits.NAMESPACE_BYTES_MAX, 0)
    if "\0" in value:
        raise UsageError("a namespace must not contain the character NUL")


def name(value: Any, what: str = "name") -> None:
    text(what, value, KEY_BYTES_MAX)


def election(value: Any) -> None:
    """Check the name of an election in which a program campaigns."""
    name(value)
    if value.startswith(SHARDS_PREFIX):
        raise UsageError(f"the election {value!r:.60} is quorate's own: use another name")


def octets(what: str, value: Any, bytes_max: int) -> None:
    if type(value) is not bytes:
        raise UsageError(f"the {what} must be bytes, not {type(value).__name__}")
    if len(value) > bytes_max:
        raise LimitExceeded(
            f"the {what} has {len(value)} bytes, {bytes_max} at most: make it smaller"
        )


def integer(what: str, value: Any, low: int = 0, high: int = IDS_MAX) -> None:
    if type(value) is not int:
        raise UsageError(f"the {what} must be an int, not {type(value).__name__}")
    if not low <= value <= high:
        raise LimitExceeded(f"the {what} is {value}, but must be {low} to {high}")
