"""Reads and writes histories as JSON Lines, with one event per line.

An invalid line or unknown field is an error that names the line. The exception is a last line that
a crash has truncated: it is skipped and reported, and its operation counts as unknown.
"""

import json
from collections.abc import Iterable, Iterator
from typing import Any, Literal, NoReturn

from quorate.consistency.check.history import Event, History, MalformedHistory, pair
from quorate.consistency.check.values import Actor, is_a, named_versions
from quorate.core.structures.type_guards import as_list, is_dict, is_int

LINE_BYTES_MAX = 16 * 1024 * 1024
TYPES: dict[str, Literal["invoke", "ok", "fail", "unknown"]] = {
    "invoke": "invoke",
    "ok": "ok",
    "fail": "fail",
    "unknown": "unknown",
    "info": "unknown",
}
"""`info` is Jepsen's word for unknown."""
TEXTS = ("f", "level", "session", "host", "error")
FIELDS = ("type", "process", "time", "key", "value", "witness", "dot", "versions", "shown", *TEXTS)


def dump(event: Event) -> str:
    """Encode an event as a JSON line with its newline, or raise `MalformedHistory`."""
    body: dict[str, Any] = {"type": event.type, "process": event.process, "time": event.time}
    for name in ("f", "key", "value", "witness", "dot", "level", "session", "host", "error"):
        value = getattr(event, name)
        if value is not None and (value != "" or name not in TEXTS):
            body[name] = value
    for name, vector in (("versions", event.versions), ("shown", event.shown)):
        if vector is not None:
            body[name] = named_versions(vector)
    try:
        return json.dumps(body, ensure_ascii=False, allow_nan=False) + "\n"
    except (TypeError, ValueError) as error:
        raise MalformedHistory(
            f"the {event.type} of process {event.process!r} cannot be written as JSON: {error}; "
            f"record text, numbers, lists and objects"
        ) from error


def load(lines: Iterable[str | bytes]) -> History:
    """Read a whole history.

    Args:
        lines: The lines with their line endings, such as an open file.

    Returns:
        The history, with responses matched to invocations.

    Raises:
        MalformedHistory: A line is invalid, or the events are inconsistent.
    """
    notes: list[str] = []
    history = pair(read(lines, notes))
    history.notes += notes
    return history


def read(lines: Iterable[str | bytes], notes: list[str]) -> Iterator[Event]:
    """Yield the events, skipping blank lines. A truncated last line is reported in `notes`."""
    torn: str | None = None
    for number, line in enumerate(lines, 1):
        if torn is not None:
            raise MalformedHistory(torn)
        if not line.strip():
            continue
        try:
            yield _event(line, number)
        except MalformedHistory as error:
            torn = f"line {number}: {error}"
            text = line if isinstance(line, str) else line.decode(errors="replace")
            # A first line with NUL characters is in a wider encoding, and not torn.
            if text.endswith("\n") or (number == 1 and "\0" in text):
                raise MalformedHistory(torn) from None
            notes.append(
                f"line {number}, the last, is torn (its writer stopped in the middle) and was left "
                f"out: what it would have answered counts as unknown"
            )


def _event(line: str | bytes, number: int) -> Event:
    if len(line) > LINE_BYTES_MAX:
        raise MalformedHistory(
            f"{len(line)} bytes, {LINE_BYTES_MAX} at most: record smaller values"
        )
    try:
        text = line if isinstance(line, str) else line.decode("utf-8-sig")
    except UnicodeDecodeError:
        text = None
    if text is None or "\0" in text:  # ASCII text in a wider encoding is valid UTF-8
        raise MalformedHistory("not UTF-8 text: convert the history to UTF-8")
    try:
        body: Any = _DECODER.decode(text)
    except (ValueError, RecursionError) as error:
        raise MalformedHistory(
            f"not JSON ({error}): every line is one event as an object"
        ) from None
    if not is_dict(body):
        raise MalformedHistory(f"an event must be a JSON object, not {_kind(body)}")
    return _fields(body, number)


def _no_constant(text: str) -> None:
    raise ValueError(f"{text} is not a valid JSON number")


_DECODER = json.JSONDecoder(parse_constant=_no_constant)
"""Shared, because creating a decoder costs more than parsing a line."""


def _kind(value: object) -> str:
    return "null" if value is None else f"a {type(value).__name__}"


def _fields(body: dict[str, Any], number: int) -> Event:
    for name in body:
        if name not in FIELDS:
            raise MalformedHistory(f"unknown field {name!r}: an event has {', '.join(FIELDS)}")
    if (type_ := TYPES.get(str(body.get("type")))) is None:
        raise MalformedHistory(f"'type' is {body.get('type')!r}: one of {', '.join(TYPES)}")
    for name in TEXTS:
        if not isinstance(body.get(name, ""), str | None):
            _wrong(name, "text", body[name])
    process: Any = body.get("process")
    time: Any = body.get("time")
    key = body.get("key")
    if not is_a(process, int, str):
        _wrong("process", "a number or a name", process)
    if not is_a(time, int, float) or time < 0:
        _wrong("time", "nanoseconds (integer) or seconds (float) from 0 on", time)
    if key is not None and not is_a(key, int, str):
        _wrong("key", "a name or a number", key)
    return Event(
        type_,
        process,
        time,
        body.get("f") or "",
        key,
        body.get("value"),
        _witness(body.get("witness")),
        _dot(body.get("dot")),
        _versions(body, "versions"),
        _versions(body, "shown"),
        body.get("level"),
        body.get("session"),
        body.get("host"),
        body.get("error"),
        number,
    )


def _wrong(name: str, wanted: str, value: Any) -> NoReturn:
    raise MalformedHistory(f"{name!r} must be {wanted}, not {value!r}")


def _witness(value: Any) -> tuple[int, ...] | None:
    if value is None:
        return None
    parts = as_list(value)
    if len(parts) not in (2, 3) or not all(map(is_int, parts)):
        _wrong("witness", "[term, index] or [term, index, place]", value)
    return tuple(parts)


def _dot(value: Any) -> tuple[Actor, int] | None:
    if value is None:
        return None
    parts = as_list(value)
    if len(parts) != 2 or not is_a(parts[0], int, str) or not is_a(parts[1], int):
        _wrong("dot", "[actor, seq]", value)
    return (_actor(parts[0]), parts[1])


def _versions(body: dict[str, Any], name: str) -> dict[Actor, int] | None:
    if (value := body.get(name)) is None:
        return None
    if not is_dict(value) or not all(map(is_int, value.values())):
        _wrong(name, "an object of actor: seq", value)
    return {_actor(actor): seq for actor, seq in value.items()}


def _actor(value: int | str) -> Actor:
    """Convert an all-digit actor to an int, because JSON object keys are always strings."""
    return int(value) if isinstance(value, str) and value.isascii() and value.isdigit() else value
