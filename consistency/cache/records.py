"""Encodes and decodes the records of a cache: entries, flights and failures.

An entry holds everything needed to decide whether it may be served, including the revision of each
dependency before the computation. An undecodable record counts as a miss, not as an error.
"""

from typing import Any, Final, NamedTuple

from quorate.core.errors import Refused, UsageError
from quorate.core.structures.type_guards import as_list
from quorate.core.values import codec
from quorate.core.values.value_checks import writable

FORMAT: Final = 1
ENTRY_MARK: Final = "="
"""The key prefix of cached values."""
FLIGHT_MARK: Final = "?"
"""The key prefix of running computations. These records are attached to their host's lease."""
CACHE_KEY_BYTES_MAX: Final = 440
CACHE_NAME_BYTES_MAX: Final = 40
VALUE_BYTES_MAX: Final = 1_000_000
DEPENDENCIES_MAX: Final = 64
ERROR_TEXT_CHARS_MAX: Final = 500


class ComputationFailed(Refused):
    """The function that computes a cached value failed on another host or in another task.

    Attributes:
        kind: The class name of the original exception.
        text: The message of the original exception.
    """

    def __init__(self, kind: str, text: str = "") -> None:  # pickle passes one argument
        super().__init__(f"the computation failed: {kind}: {text}" if text else kind)
        self.kind = kind
        self.text = text


class DependencyVersion(NamedTuple):
    """A dependency and its version before the computation."""

    namespace: str
    key: str
    revision: int
    """The revision of the key's record in the group, or 0 if there was none."""
    versions: dict[int, int]
    """The version vector of a store key. Empty for other keys."""


class Entry(NamedTuple):
    """A cached value (or failure, when failures are cached)."""

    value: bytes
    """The encoded value, or `[kind, text]` for a failure."""
    failed: bool
    at_ms: int
    """The cluster time at which it was computed: see `index.py`."""
    ttl_ms: int
    stale_ms: int
    host: str
    depends_on: tuple[DependencyVersion, ...]


class Flight(NamedTuple):
    """A running computation."""

    id: bytes
    host: str


class ComputeFailure(NamedTuple):
    """The error of a computation. Waiting callers receive it, but it is not cached."""

    flight: bytes
    kind: str
    text: str


def encode_entry(entry: Entry) -> bytes:
    row = [FORMAT, "e", *entry[:-1], [list(seen) for seen in entry.depends_on]]
    return codec.dumps(row)


def encode_flight(flight: Flight) -> bytes:
    return codec.dumps([FORMAT, "f", *flight])


def encode_failure(failure: ComputeFailure) -> bytes:
    return codec.dumps([FORMAT, "x", *failure])


def decode(value: Any) -> Entry | Flight | ComputeFailure | None:
    """Parse a record from a decoded value, or return None."""
    row = as_list(value)
    if row[:1] != [FORMAT]:
        return None
    match row[1:]:
        case ["e", bytes(data), failed, int(at_ms), int(ttl_ms), int(stale_ms), host, seen]:
            try:
                depends_on = tuple(DependencyVersion(*one) for one in seen)
            except TypeError:
                return None
            return Entry(data, bool(failed), at_ms, ttl_ms, stale_ms, host, depends_on)
        case ["f", bytes(id_), host]:
            return Flight(id_, host)
        case ["x", flight, kind, text]:
            return ComputeFailure(flight, kind, text)
        case _:
            return None


def decode_bytes(data: bytes) -> Entry | Flight | ComputeFailure | None:
    """Parse a record from stored bytes, or return None."""
    try:
        return decode(codec.decode_value(data))
    except UsageError:
        return None


def failure_of(entry: Entry) -> ComputationFailed:
    """Build the exception for a cached failure."""
    kind, text = codec.decode_value(entry.value)
    return ComputationFailed(str(kind), str(text))


def describe(error: BaseException) -> tuple[str, str]:
    """Return an exception's class name and truncated message."""
    return type(error).__name__, writable(str(error)[:ERROR_TEXT_CHARS_MAX])
