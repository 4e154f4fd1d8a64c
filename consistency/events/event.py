"""Events, their order in a log, and their stored format.

A log consists of strands. A strand has one writer at a time, and its events have consecutive
numbers from 1 and increasing stamps. The Raft group writes the strong strand, and each host writes
its own strands.

Events are ordered by (stamp, strand, number). This order is the same on all hosts that have the
same events. It respects causality, because a host's clock advances past every stamp that it
receives. A version of a log maps each strand to the number of its last included event.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple, cast

from quorate.consistency.replica.states import flat
from quorate.core.errors import CompareFailed, LimitExceeded, UsageError
from quorate.core.structures.type_guards import as_list, is_list
from quorate.core.values import codec, marks, value_checks
from quorate.core.values.typed.details import DecodedValue

FORMAT: Final = 1
STRONG: Final = "strong"
"""The name of the strand that the group writes."""
NAME_BYTES_MAX: Final = 256
TEXT_CHARS_MAX: Final = 256
_VALUE_AT: Final = 4
"""The position of the value in a row."""

Version = dict[str, int]
"""Maps each strand to the number of its last included event."""


class VersionConflict(CompareFailed):
    """The log is not at `expected_version`. Nothing was appended."""


class Event[V = Any](NamedTuple):
    """An event in an `EventLog`.

    Attributes:
        log: The name of the log.
        strand: The single-writer part of the log that holds the event: `"strong"`, or one host's.
        correlation_id: The correlation ID of the append, if any.
        event_id: The ID by which appends are deduplicated, if any.
    """

    log: str
    strand: str
    number: int
    """The position in the strand, from 1. In the strong strand, this is the log's version."""
    stamp: int
    """A hybrid logical clock timestamp: Unix milliseconds times 65536, plus a counter."""
    host: str
    """The host that appended the event."""
    actor: int
    """The writer ID of that host."""
    value: V
    """The appended value, or an `Unreadable` instance if this host cannot decode it."""
    correlation_id: str | None
    by: str | None
    """The author, if the caller passed `by=`."""
    event_id: str | None
    seen: Version
    """The version of the log that the appending host had seen."""

    @property
    def version(self) -> int:
        """The log's version after this event if it is strong, and otherwise 0."""
        return self.number if self.strand == STRONG else 0

    @property
    def position(self) -> tuple[str, int]:
        """The pair (strand, number), which identifies the event permanently."""
        return self.strand, self.number

    @property
    def order(self) -> tuple[int, str, int]:
        """The sort key of events: (stamp, strand, number)."""
        return self.stamp, self.strand, self.number

    @property
    def at_ms(self) -> int:
        """The Unix time of the stamp, in milliseconds."""
        return self.stamp >> 16

    @property
    def traceparent(self) -> str:
        """The W3C `traceparent` of the append, or an empty string."""
        return getattr(self, "_traceparent", "")

    @property
    def carried(self) -> dict[str, Any]:
        """The trace context that `quorate.traced(event)` restores."""
        return {"c": self.correlation_id, "t": self.traceparent}

    def happened_before(self, other: Event) -> bool:
        """Test whether this event causally precedes another.

        Args:
            other: An event of the same log.

        Returns:
            Whether the host that appended `other` had seen this event.
        """
        if self.strand == other.strand:
            return self.number < other.number
        return other.seen.get(self.strand, 0) >= self.number


class _ExtendedEvent(Event):
    """An event with a trace or a marked row. They are not fields: programs unpack events."""

    def _replace(self, **changes: Any) -> Any:  # pyright: ignore[reportIncompatibleMethodOverride]
        return in_trace(Event(*self)._replace(**changes), self.traceparent)

    def __repr__(self) -> str:
        return repr(Event(*self))


def in_trace(event: Event, traceparent: object) -> Event:
    if not traceparent or not isinstance(traceparent, str):
        return event
    made = _ExtendedEvent(*event)
    vars(made)["_traceparent"] = traceparent
    return made


def to_row(event: Event) -> list[Any]:
    """Return the row that is stored under the event's key."""
    seen = flat(event.seen)
    if event.traceparent:  # after the last pair
        seen.append(event.traceparent)
    return [
        FORMAT,
        event.stamp,
        event.host,
        event.actor,
        event.value,
        event.correlation_id,
        event.by,
        event.event_id,
        seen,
    ]


def encode_row(row: object) -> bytes:
    """Encode a row of a log. Raises `UsageError`, `LimitExceeded`."""
    return codec.encode_value(row, marks_enums=True)


class _MarkedRow(list[Any]):
    """A decoded row whose bytes may mark unset fields or enum members."""

    data = b""


def decoded(data: bytes | None) -> Any:
    """Decode a stored row. An unreadable event value does not affect the other fields."""
    if data is None:
        return None
    row = codec.show_parts(data, "the value of an event")
    if is_list(row) and (marks.UNSET in data or marks.has_enum(data)):
        row = _MarkedRow(row)
        row.data = data
    return row


def value_with_marks(event: Event) -> object:
    """Return the value of a stored event as `read_as` takes it."""
    if not (data := getattr(event, "_marked_row", b"")):
        return event.value
    load_row = codec.decode_with_bytes(data).load_marks
    return DecodedValue(data, event.value, load_row and (lambda: load_row()[_VALUE_AT]))


def from_row(log: str, strand: str, number: int, row: Any) -> Event | None:
    """Parse an event from a stored row, or return None."""
    match as_list(row):
        case [form, int(stamp), host, actor, value, correlation_id, by, event_id, seen] if (
            form == FORMAT and is_list(seen)
        ):
            vector = dict(zip(seen[::2], seen[1::2], strict=False))
            event = Event(
                log, strand, number, stamp, host, actor, value, correlation_id, by, event_id, vector
            )
            event = in_trace(event, seen[-1]) if len(seen) % 2 else event
            if isinstance(row, _MarkedRow):
                event = event if event.traceparent else _ExtendedEvent(*event)
                vars(event)["_marked_row"] = row.data
            return event
        case _:
            return None


# --- versions -------------------------------------------------------------------------------------


def check_version(value: object) -> Version:
    """Validate a version that a caller passed. Raises `UsageError`."""
    if not isinstance(value, Mapping):
        raise UsageError(f"a version of a log is a dict of strand and number, not {value!r:.80}")
    pairs = cast("Mapping[Any, Any]", value)
    for strand, number in pairs.items():
        if not isinstance(strand, str) or not isinstance(number, int) or number < 0:
            raise UsageError(
                f"invalid entry {strand!r:.80}: {number!r:.80} in a log version; expected a "
                "strand name and an int of 0 or more"
            )
    return dict(pairs)


# --- names of keys --------------------------------------------------------------------------------


def check_log_name(name: object) -> str:
    """Validate a log name. Raises `UsageError` or `LimitExceeded`."""
    if not isinstance(name, str) or not name or "\0" in name:
        raise UsageError(f"a log's name must be a non-empty string without NUL, not {name!r:.80}")
    name = value_checks.check_text(name, "a log's name")
    if len(name.encode()) > NAME_BYTES_MAX:
        raise LimitExceeded(f"a log's name has at most {NAME_BYTES_MAX} bytes")
    return name


def check_text(name: str, value: object) -> str | None:
    """Validate a correlation ID, event ID or author. Raises `UsageError` or `LimitExceeded`."""
    if value is None:
        return None
    if not isinstance(value, str) or not value:
        raise UsageError(f"{name} must be a non-empty string, not {value!r:.80}")
    if (
        len(value) > TEXT_CHARS_MAX
        or len(value_checks.check_text(value, name).encode()) > NAME_BYTES_MAX // 2
    ):
        raise LimitExceeded(f"{name} has at most {NAME_BYTES_MAX // 2} bytes")
    return value


class Keys:
    """The names of a log's keys: in the store, and (strong) in the group's namespace."""

    def __init__(self, log: str, scope: str = "") -> None:
        self.log = log
        self.prefix = f"{scope}{log}\0"
        self.strands = f"{self.prefix}strands"
        self.head = f"{self.prefix}head"

    def event(self, strand: str, number: int) -> str:
        return f"{self.prefix}e\0{strand}\0{number:012d}"

    def event_id(self, event_id: str) -> str:
        return f"{self.prefix}i\0{event_id}"

    def copies(self, event_id: str) -> str:
        return f"{self.prefix}copies\0{event_id}"

    def strong_id(self, event_id: str) -> str:
        return f"{self.prefix}j\0{event_id}"

    def snapshot(self, fold: str, slot: int) -> str:
        return f"{self.prefix}s\0{fold}\0{slot}"
