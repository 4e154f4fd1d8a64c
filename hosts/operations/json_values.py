"""Converts stored values to JSON and back without loss.

`from_json(to_json(value)) == value` holds for every value that can be stored. A type that JSON
lacks becomes an object with a single key that starts with `$`:

    {"$bytes": "aGk="}                          base64
    {"$datetime": "2026-01-02T03:04:05+00:00"}
    {"$date": "2026-01-02"}
    {"$decimal": "1.50"}
    {"$uuid": "12345678-1234-5678-1234-567812345678"}
    {"$float": "nan"}                           or inf, -inf
    {"$map": [[key, value], ...]}               a map with a non-string key, or with a tag as key

A stored value that this host cannot decode is shown as {"$unreadable": "why"}, and any other type
as {"$other": "its repr"}. These two forms cannot be sent back. Any other key that starts with `$`,
such as `$schema`, is an ordinary key.
"""

import base64
import json
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal, InvalidOperation
from functools import cache
from itertools import chain
from typing import Any, cast
from uuid import UUID  # tidy-ok: the type only, no id is made here

import msgspec
from msgspec import Struct, UnsetType, structs

from quorate.core.errors import LimitExceeded, Unreadable, UsageError
from quorate.hosts.operations.fields import plain

NONFINITE = {"nan": math.nan, "inf": math.inf, "-inf": -math.inf}
STRINGS: Mapping[str, Callable[[str], object]] = {
    "$datetime": datetime.fromisoformat,
    "$date": date.fromisoformat,
    "$decimal": Decimal,
    "$uuid": UUID,
    "$float": NONFINITE.__getitem__,
}
"""The tags whose body is a single string, and their parsers."""
TAGS = frozenset(("$bytes", "$map", "$unreadable", "$other", *STRINGS))
_TAG_OF = {
    datetime: "$datetime",
    date: "$date",
    Decimal: "$decimal",
    UUID: "$uuid",
    Unreadable: "$unreadable",
}
_AS_IS = frozenset((str, int, bool, type(None), UnsetType))
"""Most fields of a long list have these types, and a call for each would stall the event loop."""


def to_json(value: Any) -> Any:
    """Convert `value`, or the fields of a struct, to a form that JSON represents."""
    if isinstance(value, Struct):
        if _are_plain([value]):
            return value
        fields = structs.asdict(value).items()
        changes = {name: to_json(item) for name, item in fields if type(item) not in _AS_IS}
        return structs.replace(value, **changes)
    items: Any = value
    if type(value) is list and items and isinstance(items[0], Struct):
        return items if _are_plain(items) else list(map(to_json, items))
    return items if _has_no_tags(items) else _tagged(items)


def _are_plain(rows: list[Struct]) -> bool:
    return _AS_IS.issuperset(map(type, chain.from_iterable(map(structs.astuple, rows))))


def _has_no_tags(value: object) -> bool:
    """Whether a list or a dict is plain JSON. A round trip in C is much faster than a walk."""
    if type(value) in (list, dict):
        with suppress(Exception):  # the walk handles whatever msgspec refuses
            data = msgspec.json.encode(value)
            return b'"$' not in data and msgspec.json.decode(data) == value
    return False


def _tagged(value: object) -> Any:
    if type(value) in _AS_IS or isinstance(value, int | str):
        return value
    if isinstance(value, float):
        return value if math.isfinite(value) else {"$float": str(value)}
    if isinstance(value, bytes | bytearray | memoryview):
        return {"$bytes": base64.b64encode(bytes(cast("bytes", value))).decode("ascii")}
    if isinstance(value, list | tuple):
        return list(map(_tagged, cast("list[object]", value)))
    if isinstance(value, dict):
        return _map_to_json(cast("dict[object, object]", value))
    for kind, tag in _TAG_OF.items():
        if isinstance(value, kind):
            return {tag: value.isoformat() if isinstance(value, date) else str(value)}
    return {"$other": repr(value)}


def _map_to_json(value: dict[object, object]) -> Any:
    for key in value:
        if not isinstance(key, str) or key in TAGS:
            return {"$map": [[_tagged(key), _tagged(item)] for key, item in value.items()]}
    return {key: item if type(item) in _AS_IS else _tagged(item) for key, item in value.items()}


def encoded(value: Any) -> bytes:
    """Encode one line of JSON. Lone surrogates, which a client may send, are escaped."""
    try:
        return msgspec.json.format(msgspec.json.encode(value), indent=0) + b"\n"
    except UnicodeEncodeError, TypeError:  # msgspec also refuses a subclass of `str` or `int`
        text = json.dumps(value, ensure_ascii=False, default=plain) + "\n"
        return text.encode("utf-8", "backslashreplace")


def from_json(value: Any) -> Any:
    """Convert parsed JSON to a stored value. Raises `UsageError` for an invalid `$` object."""
    try:
        with suppress(UnicodeEncodeError):  # a lone surrogate, which the codec reports
            if b'"$' not in msgspec.json.encode(value):
                return value
        return _stored(value)
    except RecursionError as error:
        raise LimitExceeded("the JSON is nested too deep") from error


def _stored(value: Any) -> Any:
    if isinstance(value, list):
        return list(map(_stored, cast("list[Any]", value)))
    if not isinstance(value, dict):
        return value
    fields = cast("dict[str, Any]", value)
    tag = next(filter(TAGS.__contains__, fields), None)
    if tag is None:
        return {key: _stored(item) for key, item in fields.items()}
    if len(fields) != 1:
        raise UsageError(f"an object with {tag!r} must have no other key, or be a $map")
    return _special(tag, fields[tag])


def _special(kind: str, body: Any) -> Any:
    try:
        if kind == "$bytes":
            return base64.b64decode(body, validate=True)
        if kind in STRINGS and isinstance(body, str):
            return STRINGS[kind](body)
        if kind == "$map":
            pairs = [(_key(_stored(key)), _stored(item)) for key, item in body]
            if len(dict(pairs)) == len(pairs):
                return dict(pairs)
    except (KeyError, TypeError, ValueError, InvalidOperation) as error:
        raise UsageError(f"{kind}: not readable: {body!r:.80}") from error
    if kind in STRINGS or kind == "$map":
        raise UsageError(f"{kind}: not a string, or a duplicate key: {body!r:.80}")
    raise UsageError(f"{kind} is unknown: use $bytes, $map, {', '.join(STRINGS)}")


def _key(key: Any) -> Any:
    """Convert a map key, turning lists back into tuples."""
    return tuple(map(_key, cast("list[Any]", key))) if isinstance(key, list) else key


def parse_field(name: str, text: str) -> Any:
    """Parse the JSON text of a parameter. Raises a `UsageError` that names it."""
    try:
        return parse(text)
    except LimitExceeded:
        raise
    except UsageError as error:
        hint = """write an object as '{"a": 1}', and a string in JSON quotes ('"hello"')"""
        raise UsageError(f"{name}={text!r:.60}: {error}; {hint}") from error


def parse(text: bytes | str) -> Any:
    """Parse JSON. Raises `UsageError` if it is invalid, repeats a key or is nested too deeply."""
    try:
        return json.loads(text, cls=cast(Any, _decoder))
    except UsageError:
        raise
    except RecursionError as error:
        raise LimitExceeded("the JSON is nested too deep") from error
    except ValueError as error:
        raise UsageError(f"not JSON: {error}") from error


@cache
def _decoder() -> json.JSONDecoder:
    """Creating a decoder takes longer than parsing a small value."""
    return json.JSONDecoder(
        object_pairs_hook=_unique, parse_constant=_no_constant, parse_float=_finite
    )


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise UsageError("the JSON has an object that repeats a key")
    return fields


def _finite(text: str) -> float:
    if math.isinf(number := float(text)):
        raise UsageError(f'{text:.40} is too large for a float: write it as {{"$decimal": "..."}}')
    return number


def _no_constant(name: str) -> Any:
    raise UsageError(f'{name} is not JSON: write {{"$float": "{float(name)}"}}')


def check_lengths(text: bytes, limits: Mapping[str, int]) -> None:
    """Raise `LimitExceeded` if a list in a JSON object is too long, without building its items."""
    for name, most in limits.items():
        with suppress(msgspec.DecodeError, RecursionError):  # the parser reports other faults
            msgspec.json.decode(text, type=_with_longer_list(name, most))
            raise LimitExceeded(f"{name!r} has too many items, {most} at most: split the request")


@cache
def _with_longer_list(name: str, most: int) -> type[msgspec.Struct]:
    """Return a type that fits only if a field has more items. The decoder skips all else."""
    items = [(f"item{at}", msgspec.Raw) for at in range(most + 1)]
    longer = msgspec.defstruct("Longer", items, array_like=True)
    return msgspec.defstruct("Body", [("items", longer)], rename={"items": name})
