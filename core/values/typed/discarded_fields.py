"""Warns once for each class and field that a read discards.

The finished result is compared with its plain value. That covers the parts that Pydantic or msgspec
has built, and only the chosen member of a union.
"""

import dataclasses
import logging
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NamedTuple

from quorate.core.values.typed import pydantic_support
from quorate.core.values.typed.exact_types import to_builtins
from quorate.core.values.typed.round_trip import Tolerance, class_of, difference
from quorate.core.values.typed.serialize import flatten, is_same
from quorate.core.values.value_checks import (
    is_model,
)

UNKNOWN_FIELDS_MAX: Final = 100
"""How many unknown fields of one class are examined and remembered."""
NAME_CHARS_MAX: Final = 100
_NESTED: Final = frozenset((dict, list, tuple))
_SEQUENCES: Final = (list, tuple, set, frozenset, deque)
_EXACTLY: Final = Tolerance(built=False)

log = logging.getLogger("quorate")


class CompletedRead(NamedTuple):
    """A plain value, and the result that `read` has made of it."""

    plain: Any
    result: Any
    read: Callable[[Any, Any], Any]

    def warn_of_discarded_fields(self) -> None:
        """Log the fields that the result lacks, unless they were logged before."""
        with suppress(Exception):  # the result may be anything
            if to_builtins(self.result) == self.plain:
                return
        self._compare(self.plain, self.result, dict, "")

    def _compare(self, plain: Any, built: Any, owner: type[Any], prefix: str) -> None:
        """Compare a part. A `TypedDict` has no class, so its `owner` and field name stand in."""
        kind: Any = built.__class__
        if plain is built or plain.__class__ not in _NESTED:
            return
        attributes = attributes_by_key(kind)
        if attributes and "root" in attributes and getattr(kind, "__pydantic_root_model__", False):
            self._compare(plain, built.root, kind, "")
        elif plain.__class__ is not dict:
            if issubclass(kind, _SEQUENCES) and not _NESTED.isdisjoint(map(type, plain)):
                for part, item in zip(plain, built, strict=False):
                    self._compare(part, item, owner, prefix)
        elif attributes is not None:
            for key, part in plain.items():
                if key not in attributes:
                    self._examine(key, plain, built, kind, "")
                elif part.__class__ in _NESTED:
                    self._compare(part, getattr(built, attributes[key], None), kind, f"{key}.")
        elif issubclass(kind, dict | frozendict):
            # Keys may have been converted, for example to the members of an enum.
            are_converted = len(plain) == len(built) and plain.keys() != built.keys()
            items = dict(zip(plain, built.values(), strict=True)) if are_converted else built
            for key, part in plain.items():
                if key not in items:
                    self._examine(key, plain, built, owner, prefix)
                elif part.__class__ in _NESTED:
                    self._compare(part, items[key], owner, prefix)

    def _examine(self, key: Any, fields: Any, built: Any, owner: type[Any], prefix: str) -> None:
        name, examined = f"{prefix}{key}"[:NAME_CHARS_MAX], _examined(owner)
        if name in examined or len(examined) >= UNKNOWN_FIELDS_MAX:
            return
        examined.add(name)
        with suppress(TypeError, ValueError):
            if key in flatten(built):  # an extra or computed field, or a name only for output
                return
        # The hosts of two releases may disagree on quorate's own classes.
        if not owner.__module__.startswith("quorate.") and not self.is_used(key, fields):
            log.warning(
                "a read discarded the field %r, which the class %s.%s does not have: see the "
                "guide on code changes for how to add, rename or remove a field",
                *(name, owner.__module__, owner.__qualname__),
            )

    def is_used(self, key: Any, fields: dict[Any, Any]) -> bool:
        """Return whether the result depends on a key, as when a validator migrates an old name."""
        without = {name: part for name, part in fields.items() if name != key}
        # Omitting the key shows nothing if its value is the default, so replace it too.
        variants = (dict(fields), without, {**fields, key: object()})
        try:
            results = [self.read(_replaced(self.plain, fields, new), {}) for new in variants]
            is_random, *changes = (difference(self.result, new, _EXACTLY) for new in results)
            if is_random:  # it has a generated ID or a timestamp, so compare the other parts
                first, again, *others = map(flatten, (self.result, *results))
                changes = [_differs(first, again, other) for other in others]
        except Exception:  # validators and `__eq__` are the program's own code
            return True
        return any(changes)


def _differs(first: Any, again: Any, other: Any) -> bool:
    """Return whether `other` differs from `first` in a part in which `again` does not."""
    if is_same(first, again):
        return not is_same(first, other)
    if first.__class__ is again.__class__ is other.__class__ is dict:
        return any(_differs(part, again.get(key), other.get(key)) for key, part in first.items())
    are_lists = first.__class__ is again.__class__ is other.__class__ in (list, tuple)
    return are_lists and any(map(_differs, first, again, other, strict=False))


def _replaced(plain: Any, old: object, new: object) -> Any:
    if plain is old:
        return new
    if plain.__class__ is dict:
        return {key: _replaced(part, old, new) for key, part in plain.items()}
    if plain.__class__ in _NESTED:
        return class_of(plain)(_replaced(part, old, new) for part in plain)
    return plain


@lru_cache(maxsize=1024)
def _examined(kind: type[Any]) -> set[str]:
    return set()


@lru_cache(maxsize=1024)
def attributes_by_key(kind: Any) -> dict[object, str] | None:
    """Return the attribute for each key that a class reads, or None if it is not such a class."""
    if is_model(kind):
        fields = kind.model_fields.items()
        aliases = {field.serialization_alias or name: name for name, field in fields}
        is_aliased = kind.model_config.get("serialize_by_alias")
        return (aliases if is_aliased else {}) | pydantic_support.input_keys(kind)
    if dataclasses.is_dataclass(kind):
        return {field.name: field.name for field in dataclasses.fields(kind)}
    if hasattr(kind, "__struct_fields__"):
        return dict(zip(kind.__struct_encode_fields__, kind.__struct_fields__, strict=True))
    return None
