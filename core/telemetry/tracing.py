"""Propagates context with messages: the correlation ID, the trace and registered variables.

Code that sends or stores a message attaches `capture()` to it. The handler runs inside `resumed`,
where it sees only the message's context. Nothing is attached if nothing is set. Outgoing values are
validated, and unreadable incoming values are ignored.
"""

from collections.abc import Callable, Generator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import Context, ContextVar
from sys import modules
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.telemetry.traceparent import Parent, read_parent, read_state
from quorate.core.values import codec

if TYPE_CHECKING:
    from quorate.core.telemetry.otel import Span

Carried = dict[str, Any] | None
"""Captured context. c: correlation ID, t: traceparent, s: tracestate, v: encoded variables."""
CARRIED: Final = "carried"
"""The key of the context in a message's options."""
ID_HEADER: Final = "X-Correlation-ID"
ID_BYTES_MAX: Final = 128
VARIABLES_MAX: Final = 32
VALUES_BYTES_MAX: Final = 8192
"""The size limit for the names and values of all variables in one message."""

correlation_id: ContextVar[str] = ContextVar("quorate_correlation_id", default="")
"""An ID that ties related work together. It is propagated with every message sent while it is
set.
"""
_passing: ContextVar[Carried] = ContextVar("quorate_passing", default=None)
"""Received context that is only forwarded: the trace, and variables that are not registered
here.
"""
_variables: dict[str, tuple[ContextVar[Any], Any]] = {}
"""The registered variables and their defaults, by name."""


def carry(*variables: ContextVar[Any]) -> None:
    """Propagate context variables with every message, like `correlation_id`.

    Processes match variables by name, and the values must be plain values. When a message has no
    value for a variable, the handler sees the variable's default, or None.

    Args:
        *variables: The context variables to propagate.

    Raises:
        UsageError: An argument is not a `ContextVar`, or its name is invalid, starts with
            `quorate_` or belongs to another registered variable.
        LimitExceeded: More than 32 variables would be registered.
    """
    known = dict(_variables)
    for one in variables:
        if not isinstance(cast(object, one), ContextVar):
            raise UsageError(f"carry() takes instances of ContextVar, not {one!r:.60}")
        if one is correlation_id:
            continue
        if not _is_id(one.name) or one.name.startswith("quorate_"):
            raise UsageError(
                f"cannot propagate the variable {one.name!r:.60}: its name must be 1 to "
                f"{ID_BYTES_MAX} bytes of printable characters, and must not start with 'quorate_'"
            )
        if known.setdefault(one.name, (one, _default_of(one)))[0] is not one:
            raise UsageError(f"another variable is already propagated under the name {one.name!r}")
    if len(known) > VARIABLES_MAX:
        raise LimitExceeded(f"cannot propagate {len(known)} variables, {VARIABLES_MAX} at most")
    _variables.update(known)


def _default_of(variable: ContextVar[Any]) -> Any:
    with suppress(LookupError):
        return Context().run(variable.get)


def _has_spans() -> bool:
    """Return whether the program has set a tracer provider.

    This reads a private name, because the public API reads the environment on every call. If the
    name disappears, the result is True, which is harmless: spans without a provider do nothing.
    """
    found = modules.get("opentelemetry.trace")
    return found is not None and getattr(found, "_TRACER_PROVIDER", True) is not None


def in_use() -> object:
    """Return a false value if there is nothing to capture and `resumed(None, ...)` is a no-op."""
    return (
        correlation_id.get()
        or _passing.get()
        or _variables
        or ("opentelemetry.trace" in modules and _has_spans())
    )


# --- sending --------------------------------------------------------------------------------------


def _is_id(id_: object) -> bool:
    return type(id_) is str and id_.isprintable() and 0 < len(id_.encode()) <= ID_BYTES_MAX


def checked_id() -> str:
    """Return the correlation ID, or "". Raises `UsageError` if it is invalid."""
    id_ = correlation_id.get() or ""
    if id_ and not _is_id(id_):
        raise UsageError(
            f"quorate.correlation_id must be a printable string of up to {ID_BYTES_MAX} bytes, "
            f"not {id_!r:.60}; nothing was sent"
        )
    return id_


def trace() -> tuple[str, str]:
    """Return the current task's (traceparent, tracestate), which are empty outside a trace."""
    if _has_spans():
        from quorate.core.telemetry import otel

        if (found := otel.current()) is not None:
            return str(found[0]), read_state(found[1])
    passing = _passing.get() or {}
    return passing.get("t", ""), passing.get("s", "")


def capture() -> Carried:
    """Capture the current task's context. Raises `UsageError` or `LimitExceeded`."""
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
                raise type(error)(f"the variable {name!r} cannot be propagated: {error}") from error
    if values and (size_bytes := _size_bytes(values)) > VALUES_BYTES_MAX:
        raise LimitExceeded(
            f"the propagated variables ({', '.join(values):.200}) have {size_bytes} bytes, "
            f"{VALUES_BYTES_MAX} at most; nothing was sent"
        )
    return values


def _size_bytes(values: dict[str, bytes]) -> int:
    return sum(len(name.encode()) + len(data) for name, data in values.items())


def along(options: dict[str, Any] | None) -> dict[str, Any] | None:
    """Return a message's options with the current context added."""
    carried = capture()
    return options if carried is None else {**(options or {}), CARRIED: carried}


def without_trace(carried: Carried) -> Carried:
    """Drop the trace from the context, so that recurring work does not extend one trace forever."""
    return {key: part for key, part in (carried or {}).items() if key in ("c", "v")} or None


# --- receiving ------------------------------------------------------------------------------------


def resumed(carried: Carried, what: str) -> AbstractContextManager[object]:
    """Run a block in a captured context, and restore the previous context afterwards.

    `what` names the block's span. If it is empty, no span is created.
    """
    return handling(carried, what, "consumer", dict)


@contextmanager
def handling(
    carried: object, what: str, kind: str, about: Callable[[], dict[str, str]]
) -> Generator[Span | None]:
    """Like `resumed`, but with a span kind and span attributes."""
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
            from quorate.core.telemetry.otel import Span

            named = {"quorate.correlation_id": id_} if id_ else {}
            span = Span(parent, state, what, kind, about() | named)
        yield span
    except BaseException as error:
        failure = error
        raise
    finally:
        with suppress(ValueError):  # closed from another context, after its own task has ended
            _passing.reset(passing)
            for token in tokens:
                token.var.reset(token)
            if span is not None:
                span.end(failure)
        del failure  # break the cycle through its traceback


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
    """Clear the inherited context, in a task that outlives the work that created it."""
    if not in_use():
        return
    correlation_id.set("")
    _passing.set(None)
    for variable, default in _variables.values():
        variable.set(default)
    if _has_spans():
        from quorate.core.telemetry import otel

        otel.clear()


# --- HTTP -----------------------------------------------------------------------------------------


def trace_headers() -> dict[str, str]:
    """Return the headers that propagate the current trace and correlation ID to another service.

    Returns:
        `traceparent`, `tracestate` and `X-Correlation-ID`, omitting those that are not set.

    Raises:
        UsageError: `correlation_id` is not a printable string of up to 128 bytes.
    """
    parent, state = trace()
    found = {"traceparent": parent, "tracestate": state, ID_HEADER: checked_id()}
    return {name: text for name, text in found.items() if text}


def from_headers(headers: Mapping[str, str]) -> Carried:
    """Read the context from request headers. Headers are untrusted, so they set no variables."""
    found: dict[str, list[str]] = {ID_HEADER.lower(): [], "traceparent": [], "tracestate": []}
    for name, text in headers.items():
        found.get(name.lower(), []).append(text)
    ids, parents, states = found.values()
    given = {"c": ids and ids[0], "t": len(parents) == 1 and parents[0], "s": ",".join(states)}
    id_, parent, state, _ = _read(given)
    return _made(id_, str(parent or ""), state, {})


class Carrier(Protocol):
    """A job, a topic message or an event of an event log."""

    @property
    def carried(self) -> Carried: ...


def traced(source: Mapping[str, str] | Carrier, name: str = "") -> AbstractContextManager[object]:
    """Continue the trace and correlation ID of a job, message, event or HTTP request in a block.

    Args:
        source: A job, a topic message, an event, or a mapping of HTTP headers. If a header is
            missing or malformed, the current value is kept.
        name: The name of a span around the block. By default, no span is created.

    Returns:
        A context manager for a `with` statement.

    Raises:
        UsageError: `source` has an unsupported type.
    """
    if hasattr(source, "carried"):
        return resumed(cast(Carrier, source).carried, name)
    if not hasattr(source, "items"):
        raise UsageError(f"traced() takes headers, a job or an event, not {source!r:.60}")
    headers = cast("Mapping[str, str]", source)
    present, given = capture(), from_headers(headers) or {}
    if "t" in given:
        present = without_trace(present)
    return handling((present or {}) | given, name, "server", dict)
