"""Histories of client operations, and a recorder for them.

An operation is invoked once and ends at most once: as `ok` (it took effect), `fail` (it never takes
effect) or `unknown` (it may take effect, now or later). Each process has at most one operation in
flight. The order of events defines real-time order, and times only give the distances. The model
follows Herlihy & Wing 1990 and Jepsen (invoke, ok, fail, info).
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Any, Literal

from quorate.consistency.check.values import Actor, Versions, named_versions, show
from quorate.core.errors import QuorateError, UsageError
from quorate.core.structures.dicts import without_empty
from quorate.core.structures.type_guards import is_dict, is_list_or_tuple

Type = Literal["invoke", "ok", "fail", "unknown"]
Outcome = Literal["ok", "fail", "unknown"]
Process = int | str
Key = str | int | None
Time = int | float
Unit = Literal["ns", "s"]
Witness = tuple[int, ...]
"""(term, index) of the log, or (term, index, place within the entry)."""

BY_INVOCATION = attrgetter("invoked")
"""The sort key of operations."""
NEVER = 1 << 62
"""The end position of an operation with an unknown outcome. It is after all events."""


class MalformedHistory(UsageError):
    """The history is invalid. The message gives the location and the reason."""


@dataclass(frozen=True, slots=True)
class Event:
    """An invocation or a response. A response inherits omitted fields from its invocation."""

    type: Type
    process: Process
    time: Time
    """Integers are nanoseconds, floats are seconds; one history uses one of them."""
    f: str = ""
    key: Key = None
    value: Any = None
    """The argument of an invocation, or the result of a response."""
    witness: Witness | None = None
    dot: tuple[Actor, int] | None = None
    """The (actor, seq) pair that identifies an update."""
    versions: Versions | None = None
    """The version vector of the state that a read returned, or of the state after an update."""
    shown: Versions | None = None
    """The dots that a read's result depends on, if fewer than `versions`, as when a concurrent
    write lost. Later reads of the session must see them (Terry's `RelevantWrites`).
    """
    level: str | None = None
    session: str | None = None
    host: str | None = None
    error: str | None = None
    line: int = 0
    """The line number in the history file, or 0 if the event was not read from a file."""


@dataclass(slots=True, eq=False)
class Operation:
    """An invocation and its response."""

    id: int
    """The index of the operation in invocation order."""
    process: Process
    f: str
    key: Key
    value: Any
    invoked: int
    """Position of the invocation among all events."""
    start: Time
    outcome: Outcome = "unknown"
    result: Any = None
    ended: int = NEVER
    """Position of an `ok` or `fail` among all events; `NEVER` for unknown."""
    end: Time | None = None
    witness: Witness | None = None
    dot: tuple[Actor, int] | None = None
    versions: Versions | None = None
    shown: Versions | None = None
    level: str | None = None
    session: str | None = None
    host: str | None = None
    error: str | None = None
    line: int = 0

    @property
    def where(self) -> str:
        """The operation's location, for messages."""
        return f"line {self.line}" if self.line else f"operation {self.id}"

    def __str__(self) -> str:
        """Name the operation and its place in the history."""
        return f"{describe(self)!r} ({self.where})"


@dataclass(slots=True)
class History:
    """Operations in the order of their invocations."""

    operations: list[Operation] = field(default_factory=list)
    unit: Unit = "s"
    notes: list[str] = field(default_factory=list)
    """Remarks for the verdict, such as that the last line was truncated."""

    def seconds(self, time: Time) -> float:
        return time / 1e9 if self.unit == "ns" else float(time)

    def only(self, operations: Iterable[Operation]) -> History:
        """Return a history with only these operations."""
        return History(sorted(operations, key=BY_INVOCATION), self.unit)


def pair(events: Iterable[Event]) -> History:
    """Match responses to invocations.

    Args:
        events: The events in real-time order.

    Returns:
        The history. An invocation without a response has the outcome `unknown`.

    Raises:
        MalformedHistory: A response has no invocation, a process has two operations in flight, time
            goes backwards, or time units are mixed.
    """
    history = History()
    open_: dict[Process, Operation] = {}
    last: Event | None = None
    for position, event in enumerate(events):
        try:
            _check_time(event, last or event)
            running = open_.pop(event.process, None)
            if event.type == "invoke":
                operation = _begin(running, event, len(history.operations), position)
                open_[event.process] = operation
                history.operations.append(operation)
            else:
                _end(running, event, position)
        except MalformedHistory as error:
            where = f"line {event.line}" if event.line else f"event {position + 1}"
            raise MalformedHistory(f"{where}: {error}") from None
        last = event
    if last is not None:
        history.unit = "s" if isinstance(last.time, float) else "ns"
    return history


def _check_time(event: Event, last: Event) -> None:
    if isinstance(event.time, float) != isinstance(last.time, float):
        raise MalformedHistory(
            f"time {event.time} after {last.time}: integers are "
            f"nanoseconds and floats are seconds; use one of them in the whole history"
        )
    if event.time < last.time:
        raise MalformedHistory(
            f"time goes back from {last.time} to {event.time}: record "
            f"with one monotonic clock, or sort the events of several recorders with `merge`"
        )


def _begin(running: Operation | None, event: Event, number: int, position: int) -> Operation:
    if running is not None:
        raise MalformedHistory(
            f"process {event.process!r} invokes {event.f!r} while its {running.f!r} of "
            f"{running.where} is in flight: give every concurrent caller a process of its own, or "
            "record an answer first"
        )
    if not event.f:
        raise MalformedHistory("an invocation needs 'f', the name of the operation")
    return Operation(
        number,
        event.process,
        event.f,
        event.key,
        event.value,
        position,
        event.time,
        session=event.session,
        level=event.level,
        host=event.host,
        dot=event.dot,
        versions=event.versions,
        witness=event.witness,
        line=event.line,
    )


def _end(operation: Operation | None, event: Event, position: int) -> None:
    if operation is None:
        raise MalformedHistory(
            f"{event.type!r} of process {event.process!r}, which has "
            f"nothing in flight: record its invocation before it"
        )
    if event.f not in ("", operation.f) or event.key not in (None, operation.key):
        raise MalformedHistory(
            f"{event.type!r} of {event.f!r} on {event.key!r} answers "
            f"{operation.f!r} on {operation.key!r} ({operation.where}): process "
            f"{event.process!r} is used by two callers"
        )
    operation.outcome = event.type if event.type in ("ok", "fail") else "unknown"
    operation.end = event.time
    operation.error = event.error
    if event.type != "unknown":
        operation.ended = position
        operation.result = event.value
    operation.witness = event.witness or operation.witness
    operation.dot = event.dot or operation.dot
    operation.versions = operation.versions if event.versions is None else event.versions
    operation.shown = event.shown
    operation.level = event.level or operation.level
    operation.session = event.session or operation.session
    operation.host = event.host or operation.host


def merge(*recordings: Iterable[Event]) -> list[Event]:
    """Merge the events of several recorders that share one clock, such as on one machine.

    At equal times, invocations come first, so that the result implies no unobserved order.

    Args:
        *recordings: The events of each recorder.

    Returns:
        All events in time order, ready for `pair`.
    """
    waiting: dict[Time, dict[Process, list[Event]]] = {}
    for recording in recordings:
        for event in recording:
            waiting.setdefault(event.time, {}).setdefault(event.process, []).append(event)
    merged: list[Event] = []
    for _, queues in sorted(waiting.items()):
        while queues:
            fronts = [queue for queue in queues.values() if queue[0].type == "invoke"]
            merged += [queue.pop(0) for queue in fronts or queues.values()]
            queues = without_empty(queues)
    return merged


class Recorder:
    """Records a history from simulated or live clients.

    Args:
        now: A monotonic clock.
        unit: `"s"` if the clock returns seconds, or `"ns"` if it returns nanoseconds.
        sink: Called with each event immediately, for example to write it to a file.

    Example:
        ```python
        recorder = Recorder(time.monotonic)
        recorder.invoke("ann", "write", "x", 7)
        recorder.ok("ann")
        verdict = models.check("register", recorder.history())
        ```
    """

    def __init__(
        self,
        now: Callable[[], Time],
        *,
        unit: Unit = "s",
        sink: Callable[[Event], object] | None = None,
    ) -> None:
        self._now = now
        self._unit = unit
        self._sink = sink
        self.events: list[Event] = []

    def __iter__(self) -> Iterator[Event]:
        return iter(self.events)

    def _add(self, type_: Type, process: Process, **fields: Any) -> None:
        time = (int if self._unit == "ns" else float)(self._now())
        event = Event(type_, process, time, **fields)
        self.events.append(event)
        if self._sink is not None:
            self._sink(event)

    def invoke(
        self, process: Process, f: str, key: Key = None, value: Any = None, **more: Any
    ) -> None:
        """Record the start of an operation.

        Args:
            process: The client. It must not have another operation in flight.
            f: The name of the operation, such as `"read"`.
            key: The key of the operation, if any.
            value: The argument of the operation, if any.
            **more: Other fields of `Event`.
        """
        self._add("invoke", process, f=f, key=key, value=value, **more)

    def ok(self, process: Process, value: Any = None, **more: Any) -> None:
        """Record that an operation succeeded.

        Args:
            process: The client that invoked it.
            value: The result.
            **more: Other fields of `Event`.
        """
        self._add("ok", process, value=value, **more)

    def fail(self, process: Process, error: str | None = None, **more: Any) -> None:
        """Record that an operation did not take effect and never will.

        Args:
            process: The client that invoked it.
            error: A description of the failure.
            **more: Other fields of `Event`.
        """
        self._add("fail", process, error=error, **more)

    def unknown(self, process: Process, error: str | None = None, **more: Any) -> None:
        """Record that an operation may have taken effect, or may do so later.

        Args:
            process: The client that invoked it.
            error: A description of the failure.
            **more: Other fields of `Event`.
        """
        self._add("unknown", process, error=error, **more)

    def raised(self, process: Process, error: BaseException, **more: Any) -> None:
        """Record an exception: as `fail` if it rules out any effect, and otherwise as `unknown`.

        Args:
            process: The client that invoked the operation.
            error: The exception that the call raised.
            **more: Other fields of `Event`.
        """
        definite = isinstance(error, QuorateError) and error.outcome == "not_applied"
        text = f"{type(error).__name__}: {error}"
        self._add("fail" if definite else "unknown", process, error=text, **more)

    def history(self) -> History:
        """Pair the events recorded so far.

        Returns:
            The history, in which unfinished operations have the outcome `unknown`.

        Raises:
            MalformedHistory: The events are inconsistent; see `pair`.
        """
        return pair(self.events)

    def statistics(self) -> dict[str, int]:
        """Count the recorded events.

        Returns:
            The number of events of each type.
        """
        kinds = [event.type for event in self.events]
        return {kind: kinds.count(kind) for kind in ("invoke", "ok", "fail", "unknown")}


def cut(operations: Iterable[Operation], position: int) -> list[Operation]:
    """Return the history before `position`. Operations that were in flight become unknown."""
    kept: list[Operation] = []
    for operation in operations:
        if operation.invoked >= position:
            continue
        if operation.ended >= position and operation.ended != NEVER:
            kept.append(replace(operation, outcome="unknown", result=None, ended=NEVER, end=None))
        else:
            kept.append(operation)
    return kept


def describe(operation: Operation) -> str:
    """Format an operation, such as `write x 3` or `read x -> 2`, with its metadata."""
    parts = [operation.f]
    if operation.key is not None:
        parts.append(str(operation.key))
    if operation.f == "txn":
        parts = [_transaction(operation)]
    elif operation.value is not None:
        parts.append(show(operation.value))
    if operation.outcome != "ok":
        parts.append(f"({operation.outcome})")
    elif operation.f != "txn" and (operation.result is not None or operation.value is None):
        parts.append(f"-> {show(operation.result)}")
    for name, value in (
        ("at", operation.host),
        ("session", operation.session),
        ("index", operation.witness[1] if operation.witness else None),
        ("dot", operation.dot and list(operation.dot)),
        ("saw", named_versions(operation.versions)),
        ("shown", named_versions(operation.shown)),
    ):
        if value is not None:
            parts.append(f"{name} {_word(value)}")
    return " ".join(parts)


def _transaction(operation: Operation) -> str:
    """`[append x 1, r y [2]]`, or `if [...] then [...] else [...] -> held [...]`."""
    body = operation.value
    if not is_dict(body):
        return f"txn {_steps(operation.result if operation.outcome == 'ok' else body)}"
    words = {"compare": "if", "then": "then", "else": "else"}
    parts = [f"{words[name]} {_steps(body[name])}" for name in words if body.get(name)]
    if is_dict(answer := operation.result):
        held = "held" if answer.get("held") else "not held"
        parts.append(f"-> {held} {show(answer.get('results'))}")
    return f"txn {' '.join(parts)}"


def _steps(value: Any) -> str:
    texts = [
        " ".join(map(_word, step))
        for step in (value if is_list_or_tuple(value) else ())
        if is_list_or_tuple(step)
    ]
    return f"[{', '.join(texts)}]"


def _word(value: object) -> str:
    return value if isinstance(value, str) else show(value)
