"""What equal values may differ in: the order of a dict in an object, and a model's unset fields.

`serialize.py` omits both, so that equal values have one plain form. This module adds them to that
form, and the codec writes them as marks that other decoders ignore. Programs only ever see
ordinary dicts and strings, never the classes below.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from itertools import product
from typing import Any, Final, cast

from quorate.core.values.typed.discarded_fields import attributes_by_key
from quorate.core.values.typed.pydantic_support import json_serialisers
from quorate.core.values.typed.round_trip import class_of
from quorate.core.values.typed.serialize import flatten, plain_key, plain_repr
from quorate.core.values.value_checks import (
    is_model,
)


class Reordered(dict[Any, Any]):
    """A dict in its own order, which is sorted in the form without details."""


_NESTED: Final = frozenset((dict, Reordered, list, tuple))


class UnsetKey(str):
    """The key of a model's field that was not set."""


@dataclass(slots=True)
class EncodedValue:
    """An encoded value that is only passed on. `encode_value` returns its bytes unchecked."""

    data: bytes


@dataclass(slots=True)
class DecodedValue(EncodedValue):
    """A decoded value with its bytes, on its way to a `Reader` or to be encoded again."""

    plain: Any
    load_marks: Callable[[], Any] | None
    """Returns `plain` with an `UnsetKey` for each unset field, if it may have any."""


def plain_value(value: Any) -> Any:
    """Return what a program gets if it names no type."""
    return value.plain if type(value) is DecodedValue else value


def with_details(
    value: Any, plain: Any, keeps_unset: bool = True, reordered: type[Any] = Reordered
) -> Any:
    """Add the details of a value to its plain form. Returns `plain` itself if there are none.

    A dict whose order differs from that in `plain` becomes an instance of `reordered`.
    """
    if plain is value or plain.__class__ not in _NESTED:
        return plain
    result: Any = plain
    for key, part, item in nested_parts(value, plain):
        if (detailed := with_details(part, item, keeps_unset, reordered)) is not item:
            if result is plain:
                result = cast(Any, plain.copy() if plain.__class__ is dict else list(plain))
            result[key] = detailed
    if plain.__class__ is not dict:
        return result if result is plain else class_of(plain)(result)
    if isinstance(value := without_root(value), dict | frozendict):
        keys = list(_by_plain_key(value, plain))
        # A serialiser may change the keys, and `without_details` must be able to restore the order.
        with suppress(TypeError):
            if keys != list(plain) == sorted(keys):
                return reordered({key: result[key] for key in keys})
    elif keeps_unset and (optional := _optional_fields(value.__class__)):
        explicit = value.__pydantic_fields_set__
        if unset := {key: mark for key, (name, mark) in optional.items() if name not in explicit}:
            return dict(
                zip(map(unset.get, result, result, strict=False), result.values(), strict=True)
            )
    return result


def restore_unset(value: Any, marked: Any) -> None:
    """Mark fields as unset in the models that were built from `marked`. Their values stay."""
    if marked.__class__ not in _NESTED:
        return
    value = without_root(value)
    if marked.__class__ is dict and (optional := _optional_fields(value.__class__)):
        unset = [optional[key][0] for key in marked if type(key) is UnsetKey and key in optional]
        value.__pydantic_fields_set__.difference_update(unset)
    for _, part, item in nested_parts(value, marked):
        restore_unset(part, item)


def nested_parts(value: Any, plain: Any, *, flat_lists: bool = False) -> list[tuple[Any, Any, Any]]:
    """Return (key or index, part of the value, plain form) for the parts that are containers.

    A list of scalars has no details, and is included only with `flat_lists`.
    """
    is_dict = issubclass(plain.__class__, dict)
    nested = [
        (key, item)
        for key, item in (plain.items() if is_dict else enumerate(plain))
        if item.__class__ in _NESTED
        and (flat_lists or item.__class__ is dict or not _NESTED.isdisjoint(map(type, item)))
    ]
    if not nested:
        return []
    value = without_root(value)
    parts: Any = value
    if not is_dict and isinstance(value, set | frozenset):
        parts = _by_content(parts, dict[int, Any](enumerate[Any](plain)))
    elif not is_dict:
        parts = dict(enumerate(parts if isinstance(value, list | tuple | deque) else ()))
    elif isinstance(value, dict | frozendict):
        parts = _by_plain_key(value, plain)
        if renamed := [part for key, part in parts.items() if key not in plain]:
            parts |= _by_content(renamed, {key: plain[key] for key in plain if key not in parts})
    else:
        names = attributes_by_key(value.__class__) or {}
        parts = {key: getattr(value, names.get(key, str(key)), None) for key, _ in nested}
        parts.update(getattr(value, "__pydantic_extra__", None) or {})  # a method may hide one
    return [(key, parts.get(key), item) for key, item in nested]


def _by_plain_key(mapping: Any, plain: Any) -> dict[Any, Any]:
    """Return the items of a dict under the keys that they have in its plain form."""
    with suppress(TypeError, ValueError):
        items = dict(zip(map(plain_key, mapping), mapping.values(), strict=True))
        if items.keys() <= plain.keys():
            return items
    for serialise in json_serialisers():
        with suppress(ValueError):
            return dict(zip(serialise(dict.fromkeys(mapping)), mapping.values(), strict=True))
    return {str(key): item for key, item in mapping.items()}


def _by_content(values: Iterable[Any], items: dict[Any, Any]) -> dict[Any, Any]:
    """Return the value that each plain item stands for, where no place or key tells it."""
    waiting = defaultdict[str, deque[Any]](deque)
    for key, item in items.items():
        waiting[plain_repr(item)].append(key)
    matches: dict[Any, Any] = {}
    left = dict(enumerate(values))
    forms: list[tuple[int, Any]] = []
    for serialise in (flatten, *json_serialisers()):
        for at, value in list(left.items()):
            try:
                form = flatten(serialise(value), in_object=True)
            except Exception:  # the value has no such form, so an item has one of the others
                continue
            if keys := waiting.get(plain_repr(form)):
                matches[keys.popleft()] = left.pop(at)
            elif form.__class__ is dict:
                forms.append((at, form))
    unmatched = {key: item for key, item in items.items() if key not in matches}
    return matches | _by_common_fields(
        [(left[at], form) for at, form in forms if at in left], unmatched
    )


def _by_common_fields(objects: list[tuple[Any, Any]], items: dict[Any, Any]) -> dict[Any, Any]:
    """Match (object, plain form) pairs to items that another version of the class has written."""
    by_fields = defaultdict[frozenset[Any], list[Any]](list)
    for key, item in items.items():
        if item.__class__ is dict:
            by_fields[frozenset(item)].append(key)
    shapes = {frozenset(form) for _, form in objects}
    left = dict(enumerate(objects))
    matches: dict[Any, Any] = {}
    for fields, shape in sorted(
        product(by_fields, shapes), key=lambda pair: -len(pair[0] & pair[1])
    ):
        common = list(fields & shape)
        waiting = defaultdict[object, list[Any]](list)
        for key in by_fields[fields]:
            if key not in matches:
                waiting[_frozen([items[key][name] for name in common])].append(key)
        for at, (value, form) in list(left.items()):
            if form.keys() == shape and (keys := waiting[_frozen([form[name] for name in common])]):
                matches[keys.pop()] = value
                del left[at]
    return matches


def _frozen(plain: Any) -> object:
    """Return a hashable value that is equal for equal plain values."""
    if plain.__class__ in (list, tuple):
        return tuple(map(_frozen, plain))
    if isinstance(plain, dict):
        return frozenset(map(_frozen, cast("Any", plain).items()))
    return plain


def without_root(value: Any) -> Any:
    """Return the content of a `RootModel`, or any other value itself."""
    return without_root(value.root) if _is_root_model(value.__class__) else value


@lru_cache(maxsize=1024)
def _is_root_model(kind: Any) -> bool:
    return getattr(kind, "__pydantic_root_model__", False)


@lru_cache(maxsize=1024)
def _optional_fields(kind: Any) -> dict[object, tuple[str, UnsetKey]]:
    """Return the attribute and the mark for each key of a model's fields that have a default."""
    names = (attributes_by_key(kind) or {}) if is_model(kind) else {}
    return {
        key: (name, UnsetKey(key))
        for key, name in names.items()
        if not kind.model_fields[name].is_required()
    }
