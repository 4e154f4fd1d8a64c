"""Encodes the attributes of an exception, and sets them on the rebuilt one.

Each attribute is encoded by itself, so one that is too large or cannot be encoded costs no other.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import lru_cache
from types import MemberDescriptorType
from typing import Any, Final, cast

from quorate.core import codec, typed
from quorate.core.typed.type_hints import class_hints, function_hints
from quorate.core.value_checks import is_plain

ATTRIBUTES_BYTES_MAX: Final = 64 * 1024
ARGS: Final = "args"
VALIDATION: Final = "__validation__"
"""The pseudo-attribute with the contents of a Pydantic `ValidationError`."""
_GROUP_FIELDS: Final = ("message", "exceptions")


def attributes_of(error: BaseException, *, skip: Collection[str]) -> dict[str, Any]:
    """Return the attributes of `error` that are worth encoding, slots and `errno` included."""
    found = dict(vars(error))
    for name, slot in _slots(type(error)).items():
        with suppress(AttributeError):  # an empty slot
            value = slot.__get__(error)
            if value is not None or slot.__objclass__.__module__ != "builtins":
                found[name] = value
    if isinstance(error, AttributeError):
        found.pop("obj", None)  # any object of the program
    if is_validation_error(type(error)):
        with suppress(Exception):  # then it arrives as a `ValueError`
            found[VALIDATION] = _validation_of(error)
    # A private object would arrive as a dict, where the class's own code does not expect one.
    return {
        name: value
        for name, value in found.items()
        if name not in skip and (not str(name).startswith("_") or is_plain(value))
    }


def encode_attributes(attributes: dict[str, Any]) -> bytes:
    """Encode as many attributes as fit into `ATTRIBUTES_BYTES_MAX`, the smallest first."""
    encoded: list[bytes] = []
    for name, value in attributes.items():
        with suppress(Exception):  # a model's serializer can raise anything
            if not isinstance(value, str | bytes) or len(value) < ATTRIBUTES_BYTES_MAX:
                encoded.append(codec.encode_value({name: value}))
    kept: dict[str, Any] = {}
    room = ATTRIBUTES_BYTES_MAX
    for data in sorted(encoded, key=len):
        if (room := room - len(data)) >= 0:
            kept |= codec.decode_value(data)
    return codec.recode(kept) if kept else b""


def decode_attributes(data: object) -> dict[str, Any]:
    """Return what `encode_attributes` was given, or nothing if `data` is malformed."""
    with suppress(codec.Malformed):
        if type(data) is bytes and data and type(found := codec.decode_value(data)) is dict:
            named = cast("dict[object, Any]", found).items()
            return {name: value for name, value in named if type(name) is str}
    return {}


def set_attributes(error: BaseException, attributes: dict[str, Any]) -> None:
    """Set attributes as their annotations declare them, without calling `__setattr__`."""
    slots, readers = _slots(type(error)), _readers(type(error))
    for name, value in attributes.items():
        if name in readers:
            with suppress(Exception):  # it does not fit its annotation, and stays plain
                value = readers[name](value)
        if name in slots:
            with suppress(AttributeError, TypeError, OverflowError):  # read-only, or another type
                slots[name].__set__(error, value)
        elif name == "__notes__" or not (name.startswith("__") or hasattr(BaseException, name)):
            vars(error)[name] = value


@lru_cache(maxsize=1024)
def _slots(kind: type[BaseException]) -> dict[str, MemberDescriptorType]:
    return {
        name: slot
        for base in reversed(kind.__mro__)
        for name, slot in vars(base).items()
        if type(slot) is MemberDescriptorType and not name.startswith("__")
        if base is not BaseExceptionGroup or name not in _GROUP_FIELDS
    }


@lru_cache(maxsize=1024)
def _readers(kind: type[BaseException]) -> dict[str, typed.Reader]:
    """Return the readers of attributes that are annotated in a class or in its `__init__`."""
    found: dict[str, typed.Reader] = {}
    for base in reversed(kind.__mro__):
        if base.__module__ == "builtins" or base.__module__.startswith("quorate.core."):
            continue
        with suppress(Exception):  # annotations can be anything
            for name, hint in {**function_hints(base.__init__), **class_hints(base, {})}.items():
                if (reader := typed.reader(hint)) is not None:
                    found[name] = reader
    return found


# --- Pydantic's ValidationError, which keeps its contents in native code --------------------------


def is_validation_error(kind: type) -> bool:
    pydantic_core = sys.modules.get("pydantic_core")
    return pydantic_core is not None and issubclass(kind, pydantic_core.ValidationError)


def _validation_of(error: Any) -> list[Any]:
    lines: list[dict[str, Any]] = error.errors(include_url=False, include_context=False)
    inputs = [one["input"] if is_plain(one["input"]) else None for one in lines]
    if not encode_attributes({VALIDATION: [inputs, inputs]}):  # they may take half of the room
        inputs = [None] * len(lines)
    pairs = zip(lines, inputs, strict=True)
    return [
        error.title,
        [[one["type"], one["msg"], list(one["loc"]), given] for one, given in pairs],
    ]


def new_validation_error(kind: Any, title: str, lines: Iterable[list[Any]]) -> Any:
    """Return an instance of `kind`, a subclass of `ValidationError`, with these errors."""
    custom = sys.modules["pydantic_core"].PydanticCustomError
    details = [
        {"type": custom(name, message), "loc": tuple(place), "input": given}
        for name, message, place, given in lines
    ]
    return kind.from_exception_data(title, details)
