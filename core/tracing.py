"""What travels with a message beside its content.

The law of this file: who sends or stores a message keeps `capture()` with it; who handles it does
so within `resumed`, and has there what the message brought and nothing else. Where nothing is set,
nothing travels. What a program sets is checked when it is to leave; of what arrives, whatever
cannot be read is left out.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import Context, ContextVar
from sys import modules
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from quorate.core import codec
from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.traceparent import Parent, read_parent, read_state

if TYPE_CHECKING:
    from quorate.core.spans import Span

Carried = dict[str, Any] | None
"""A plain value. c: the correlation id, t: traceparent, s: tracestate, v: name -> encoded value."""
CARRIED: Final = "carried"
"""Its name among the options of a message."""
ID_HEADER: Final = "X-Correlation-ID"
ID_BYTES_MAX: Final = 128
VARIABLES_MAX: Final = 32
VALUES_BYTES_MAX: Final = 8192
"""The names and values of all variables of one message."""

correlation_id: ContextVar[str] = ContextVar("quorate_correlation_id", default="")
"""Names what a piece of work belongs to. It travels with all that is sent while it is set."""
_passing: ContextVar[Carried] = ContextVar("quorate_passing", default=None)
"""What came and only goes on: the trace, and variables that this process does not know."""
_variables: dict[str, tuple[ContextVar[Any], Any]] = {}
"""By name, each with its default."""


def carry(*variables: ContextVar[Any]) -> None:
    """Let these travel as `correlation_id` does. Processes know them by their names; their values
    are plain ones. Where a message brings none, a variable has its default, or None. Raises
    `UsageError`, `LimitExceeded`."""
    known = dict(_variables)
    for one in variables:
        if not isinstance(cast(object, one), ContextVar):
            raise UsageError(f"carry() takes instances of ContextVar, not {one!r:.60}")
        if one is correlation_id:
            continue
        if not _is_id(one.name) or one.name.startswith("quorate_"):
            raise UsageError(f"a variable with the name {one.name!r:.60} cannot travel")
        if known.setdefault(one.name, (one, _default_of(one)))[0] is not one:
            raise UsageError(f"another variable travels under the name {one.name!r} already")
    if len(known) > VARIABLES_MAX:
        raise LimitExceeded(f"{len(known)} variables are to travel, {VARIABLES_MAX} at most")
    _variables.update(known)


def _default_of(variable: ContextVar[Any]) -> Any:
    with suppress(LookupError):
        return Context().run(variable.get)


def _has_spans() -> bool:
    """Whether the program has set a tracer provider. The public way to ask reads the environment
    each time; should this name go, the answer is yes, and spans without a provider do nothing."""
    found = modules.get("opentelemetry.trace")
    return found is not None and getattr(found, "_TRACER_PROVIDER", True) is not None


def in_use() -> object:
    """False if nothing would be captured here, and `resumed(None, ...)` would change nothing."""
    return (
        correlation_id.get()
        or _passing.get()
        or _variables
        or ("opentelemetry.trace" in modules and _has_spans())
    )


# --- leaving --------------------------------------------------------------------------------------


def _is_id(id_: object) -> bool:
    return type(id_) is str and id_.isprintable() and 0 < len(id_.encode()) <= ID_BYTES_MAX


def checked_id() -> str:
    """The correlation id, or "". Raises `UsageError`."""
    id_ = correlation_id.get() or ""
    if id_ and not _is_id(id_):
        raise UsageError(
            f"quorate.correlation_id is a printable text of up to {ID_BYTES_MAX} bytes, not "
            f"{id_!r:.60}; nothing was sent"
        )
    return id_


def trace() -> tuple[str, str]:
    """(traceparent, tracestate) of the task that calls; empty outside a trace."""
    if _has_spans():
        from quorate.core import spans

        if (found := spans.current()) is not None:
            return str(found[0]), read_state(found[1])
    passing = _passing.get() or {}
    return passing.get("t", ""), passing.get("s", "")


def capture() -> Carried:
    """Of the task that calls. Raises `UsageError`, `LimitExceeded`."""
    if not in_use():
        return None
    return _made(checked_id(), *trace(), _values())


def _made(id_: str, parent: str, state: str, values: dict[str, bytes]) -> Carried:
    parts = {"c": id_, "t": parent, "s": state, "v": values}
    return {key: part for key, part in parts.items() if part} or None


def _values() -> dict[str, bytes]:
    values: dict[str, bytes] = dict((_passing.get() or {}).get("v", ()))
    for name, (variable, default) in _variables.items():
        if (value := variable.get(default)) is not default:
            try:
                values[name] = codec.encode_value(value)
            except UsageError as error:
                raise UsageError(f"the variable {name!r} cannot travel: {error}") from error
    if values and (size_bytes := _size_bytes(values)) > VALUES_BYTES_MAX:
        raise LimitExceeded(
            f"the variables that travel ({', '.join(values):.200}) have {size_bytes} bytes, "
            f"{VALUES_BYTES_MAX} at most; nothing was sent"
        )
    return values


def _size_bytes(values: dict[str, bytes]) -> int:
    return sum(len(name.encode()) + len(data) for name, data in values.items())


def along(options: dict[str, Any] | None) -> dict[str, Any] | None:
    """The options of a message, with what is captured now."""
    carried = capture()
    return options if carried is None else {**(options or {}), CARRIED: carried}


def without_trace(carried: Carried) -> Carried:
    """For the repetitions of something: a trace has an end."""
    return {key: part for key, part in (carried or {}).items() if key in ("c", "v")} or None


# --- arriving -------------------------------------------------------------------------------------


def resumed(carried: Carried, what: str) -> AbstractContextManager[object]:
    """The block goes on with what was captured; what it sets of that ends with it. `what`: the name
    of the work, and of its span; empty: it has none."""
    return handling(carried, what, "consumer", dict)


@contextmanager
def handling(
    carried: object, what: str, kind: str, about: Callable[[], dict[str, str]]
) -> Generator[Span | None, None, None]:
    """As `resumed`, with the kind of the span and its attributes."""
    id_, parent, state, values = _read(carried)
    tokens = [correlation_id.set(id_)]
    for name, (variable, value) in _variables.items():
        if name in values:
            with suppress(codec.Malformed):
                value = codec.decode_value(values.pop(name))
        tokens.append(variable.set(value))
    passing = _passing.set(_made("", str(parent or ""), state, values))
    span = failure = None
    try:
        if _has_spans():
            from quorate.core.spans import Span

            named = {"quorate.correlation_id": id_} if id_ else {}
            span = Span(parent, state, what, kind, about() | named)
        yield span
    except BaseException as error:
        failure = error
        raise
    finally:
        with suppress(ValueError):  # closed from another context: its own is gone with its task
            _passing.reset(passing)
            for token in tokens:
                token.var.reset(token)
            if span is not None:
                span.end(failure)
        del failure  # its traceback has this frame


def _fields(value: object) -> dict[Any, Any]:
    return cast("dict[Any, Any]", value) if isinstance(value, dict) else {}


def _read(carried: object) -> tuple[str, Parent | None, str, dict[str, bytes]]:
    if not carried:
        return "", None, "", {}
    found = _fields(carried)
    id_, parent = found.get("c", ""), read_parent(found.get("t"))
    given = _fields(found.get("v")).items()
    values = {name: data for name, data in given if _is_id(name) and type(data) is bytes}
    if values and _size_bytes(values) > VALUES_BYTES_MAX:
        values = {}
    return id_ if _is_id(id_) else "", parent, read_state(parent and found.get("s")), values


def clear() -> None:
    """For a task that outlives whatever made it: it belongs to none of that."""
    if not in_use():
        return
    correlation_id.set("")
    _passing.set(None)
    for variable, default in _variables.values():
        variable.set(default)
    if _has_spans():
        from quorate.core import spans

        spans.clear()


# --- over HTTP ------------------------------------------------------------------------------------


def trace_headers() -> dict[str, str]:
    """For a request to another service: `traceparent`, `tracestate` and `X-Correlation-ID`, those
    that there are. Raises `UsageError`."""
    parent, state = trace()
    found = {"traceparent": parent, "tracestate": state, ID_HEADER: checked_id()}
    return {name: text for name, text in found.items() if text}


def from_headers(headers: Mapping[str, str]) -> Carried:
    """What a request brings. No variable: a stranger does not set those."""
    found: dict[str, list[str]] = {ID_HEADER.lower(): [], "traceparent": [], "tracestate": []}
    for name, text in headers.items():
        found.get(name.lower(), []).append(text)
    ids, parents, states = found.values()
    given = {"c": ids and ids[0], "t": len(parents) == 1 and parents[0], "s": ",".join(states)}
    id_, parent, state, _ = _read(given)
    return _made(id_, str(parent or ""), state, {})


class Carrier(Protocol):
    """A job, a message of a topic, an event of a log."""

    @property
    def carried(self) -> Carried: ...


def traced(source: Mapping[str, str] | Carrier, name: str = "") -> AbstractContextManager[object]:
    """The block goes on with what a job, a message or an event brought, or with the trace and the
    correlation id in these headers; what headers lack, or have malformed, stays as it is. `name`:
    of a span around it. Raises `UsageError`."""
    if hasattr(source, "carried"):
        return resumed(cast(Carrier, source).carried, name)
    if not hasattr(source, "items"):
        raise UsageError(f"traced() takes headers, a job or an event, not {source!r:.60}")
    headers = cast("Mapping[str, str]", source)
    present, given = capture(), from_headers(headers) or {}
    if "t" in given:
        present = without_trace(present)
    return handling((present or {}) | given, name, "server", dict)
