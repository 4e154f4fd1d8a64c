"""Turns declared values into plain ones, and Pydantic's values back again.

The plain form has no type tags, so that every release and every language can read it. A Pydantic
value is therefore accepted only in a form from which Pydantic rebuilds an equal value.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import time, timedelta
from enum import Enum
from typing import Any, Final

import msgspec

from quorate.core.errors import LimitExceeded
from quorate.core.values.typed import pydantic_support
from quorate.core.values.typed.round_trip import ATOMS, Tolerance, class_of, difference
from quorate.core.values.typed.zones import keeping_zones, with_zoned_times, zoned_text
from quorate.core.values.value_checks import (
    check_value,
    has_naive_time,
    is_model,
    is_plain,
    is_pydantic,
    zone_name,
)

Inspect = Callable[[Any, Any], None]
"""Is called with each outermost dataclass and its plain form."""

_BASES: Final[dict[type[Any], Callable[[Any], object]]] = {
    str: str.__str__,
    int: int.__int__,
    float: float.__float__,
    bytes: bytes,
    bytearray: bytes,
}


def flatten(value: Any, inspect: Inspect | None = None, *, in_object: bool = False) -> Any:
    """Return the plain form of a value.

    Sets, and dicts inside objects, are sorted, so that equal objects are encoded as equal bytes.
    `details.py` restores the order of the dicts.

    Raises:
        TypeError: A part has no plain form.
        ValueError: A part would not come back equal.
    """
    kind = class_of(value)
    if kind in ATOMS:
        return value
    if isinstance(value, Enum):
        return flatten(value.value, inspect, in_object=in_object)
    if is_dataclass(kind):
        names = [one.name for one in fields(kind) if hasattr(value, one.name)]
        plain = {name: flatten(getattr(value, name), in_object=True) for name in names}
        if inspect is not None:
            inspect(value, plain)
        return plain
    if issubclass(kind, dict | frozendict):
        return _flatten_dict(value, inspect, in_object=in_object)
    if issubclass(kind, list | tuple):
        items = [flatten(item, inspect, in_object=in_object) for item in value]
        return tuple(items) if issubclass(kind, tuple) else items
    if issubclass(kind, set | frozenset):
        return [flatten(item, inspect, in_object=True) for item in sorted_members(value)]
    return _flatten_other(value)


def _flatten_other(value: object) -> object:
    kind = type(value)
    if isinstance(value, time) and zone_name(value):
        return zoned_text(value)
    if kind is time or kind is timedelta:
        return msgspec.to_builtins(value)
    if is_pydantic(kind):
        return _flatten_pydantic(value)
    for base, underneath in _BASES.items():
        if isinstance(value, base):
            return underneath(value)
    raise TypeError(f"a {kind.__qualname__} has no plain form")


def _flatten_dict(value: Any, inspect: Inspect | None, *, in_object: bool) -> dict[Any, Any]:
    keys: Iterable[Any] = value
    if in_object:
        with suppress(TypeError):  # keys of mixed types keep their order
            keys = sorted(value)
    plain = {plain_key(key): flatten(value[key], inspect, in_object=in_object) for key in keys}
    if len(plain) != len(value):
        raise ValueError("two keys of a dict have the same plain form")
    return plain


def plain_key(key: object) -> object:
    """Return the plain form of a dict's key."""
    return key if type(key) is str else _hashable(flatten(key))


def _hashable(key: Any) -> object:
    if class_of(key) is dict:
        raise TypeError("a dataclass or a model cannot be the key of a dict")
    return tuple(map(_hashable, key)) if class_of(key) in (list, tuple) else key


def sorted_members(members: Any) -> list[Any]:
    """Return the members of a set in an order that is the same in every process."""
    try:
        return sorted(members)
    except TypeError:
        return sorted(members, key=plain_repr)


def plain_repr(value: Any) -> str:
    """Return a string that equal values share, also if one has a list for the other's tuple."""
    return repr(with_lists(flatten(value, in_object=True)))


def with_lists(plain: Any) -> Any:
    """Replace the tuples of a plain value by lists, as JSON and earlier releases store them."""
    kind = class_of(plain)
    if issubclass(kind, dict):
        return {key: with_lists(part) for key, part in plain.items()}
    return list(map(with_lists, plain)) if issubclass(kind, list | tuple) else plain


def _flatten_pydantic(value: object) -> object:
    kind, reasons, naive_forms = type(value), list[str](), list[object]()
    is_open = pydantic_support.is_unparametrised(kind)  # the reader supplies its type arguments
    allowed = Tolerance(flattened_fields=is_open, built=False)
    for serialise in _serialisers(value):
        try:
            dumped = serialise()
            if naive_forms and has_naive_time(dumped):
                continue
            plain = flatten(dumped, in_object=True)
            if not (is_usual := is_plain(plain)):
                check_value(plain)
            if (reason := difference(value, read_pydantic(kind, plain), allowed)) is not None:
                reasons.append(reason)
            elif is_usual or not has_naive_time(plain):
                return plain
            else:  # prefer the JSON form, which stored values already have
                naive_forms.append(plain)
        except LimitExceeded:
            raise
        except Exception as error:  # validators and serialisers are the program's own code
            reasons.append(str(error))
    if naive_forms:
        return naive_forms[0]
    if hasattr(value, "get_secret_value"):
        raise ValueError(
            f"a {kind.__name__} is never stored or sent implicitly: pass its get_secret_value(), "
            "or give its field a serialiser that does"
        )
    raise ValueError(
        f"this {kind.__name__} does not survive Pydantic's serialisation and validation: "
        f"{reasons[0]:.400}. Change the model, or pass the result of model_dump()"
    )


def _serialisers(value: Any) -> Iterator[Callable[[], object]]:
    """Yield Pydantic's serialisers. The JSON form of a model loses zones, which are put back."""
    has_times = is_model(class_of(value)) and pydantic_support.time_types(class_of(value))
    for at, serialise in enumerate(pydantic_support.serialisers(value)):
        if at and has_times:
            yield lambda dump=serialise: keeping_zones(dump(), _dump_by_any_name(value))
        yield serialise


def _dump_by_any_name(model: Any) -> dict[str, Any]:
    return model.model_dump(warnings=False, by_alias=True) | model.model_dump(warnings=False)


def read_pydantic(kind: Any, plain: object) -> Any:
    """Validate a plain value as one of Pydantic's types. Raises what Pydantic raises."""
    given = with_zoned_times(plain) if "time" in pydantic_support.time_types(kind) else plain
    try:
        return pydantic_support.validate(kind, given)
    except ValueError:
        # A model may refuse its own plain form: strict mode takes no list for a tuple, and defaults
        # need not be valid. Accept a value if it is exactly what the result is serialised to.
        with suppress(ValueError):
            value = pydantic_support.validate(
                kind, pydantic_support.without_defaults(kind, given), lax=True
            )
            if any(_gives(serialise, plain) for serialise in _serialisers(value)):
                return value
        raise


def _gives(serialise: Callable[[], object], plain: object) -> bool:
    try:
        return is_same(flatten(serialise(), in_object=True), plain)
    except Exception:  # serialisers are the program's own code
        return False


def is_same(ours: Any, theirs: Any) -> bool:
    """Whether two plain values are equal and of the same types. A tuple counts as a list."""
    kind = class_of(ours)
    if kind in (list, tuple) and class_of(theirs) in (list, tuple):
        return len(ours) == len(theirs) and all(map(is_same, ours, theirs, strict=False))
    if kind is not class_of(theirs):
        return kind is bytearray and ours == theirs
    if kind is dict:
        return ours.keys() == theirs.keys() and all(is_same(ours[k], theirs[k]) for k in ours)
    return ours == theirs or (ours != ours and theirs != theirs)
