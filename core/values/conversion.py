"""Converts a user's value to its plain form in one walk."""

from enum import Enum
from functools import lru_cache
from itertools import chain
from typing import Any, Final

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.values.typed import as_plain
from quorate.core.values.typed.exact_types import VISITS_MAX, class_check, to_sorted
from quorate.core.values.value_checks import (
    VALUE_DEPTH_MAX,
    SizeBudget,
    check_size,
    check_value,
    fits,
)

_CONTAINER = object()
_INEXACT = object()
_CONTAINERS: Any = (list, tuple, set, frozenset, dict, frozendict)


UNCHECKED_ITEMS_MAX: Final = 10_000


def _check_plain_items(value: object) -> None:
    """Raise `LimitExceeded` if the lists and dicts of a value alone have too many items."""
    budget = SizeBudget()
    level: list[Any] = [value]
    for _ in range(VALUE_DEPTH_MAX):
        level = [part for part in level if type(part) in (list, tuple, dict) and part]
        budget.spend(sum(map(len, level)))
        parts: list[Any] = [part.values() if part.__class__ is dict else part for part in level]
        level = [*chain.from_iterable(parts)]


class Conversion:
    """The conversion of one value.

    The walk descends through lists and dicts, which keep their order. msgspec takes apart each
    part whose types are exact (`typed/exact_types.py`), and `as_plain` takes apart the others.
    """

    def __init__(self, value: object, depth_max: int) -> None:
        self._value = value
        self._depth_max = depth_max
        self._budget = SizeBudget(VISITS_MAX)
        self._walked_items = 0
        self.is_plain: bool | None = None
        """Whether the value is valid and needs no conversion, once all of it has been checked."""
        self.may_have_details = False
        self.is_exact = True
        """Whether the codec accepts the plain form, unless that has too many items."""

    @property
    def may_have_tuples(self) -> bool:
        """Whether the plain form can contain a tuple."""
        return self._budget.has_tuples or not self.is_exact

    def convert(self, part: Any, levels_left: int) -> Any:
        """Return the plain form of a part. Raises `UsageError`."""
        if self.is_plain:
            return part
        try:
            plain = self._exact_form(part, levels_left)
        except Exception:  # `convert_inexact` finds another form, or the reason
            plain = _INEXACT
        if plain is _INEXACT:
            return self.convert_inexact(part)
        if plain is not _CONTAINER:
            return plain
        self._walked_items += len(part)
        if self._walked_items - len(part) <= UNCHECKED_ITEMS_MAX < self._walked_items:
            _check_plain_items(self._value)  # the walk needs seconds to reach the limit
        if part.__class__ is dict:
            return dict(zip(part, self.convert(list(part.values()), levels_left), strict=True))
        return part.__class__(self.convert(item, levels_left - 1) for item in part)

    def _exact_form(self, part: Any, levels_left: int) -> Any:
        """Return the plain form, `_CONTAINER` if the walk must descend, or `_INEXACT`."""
        kind, budget = part.__class__, self._budget
        if levels_left < 2:  # a long int takes a level
            return _INEXACT
        if kind is dict:
            return _CONTAINER if fits(dict.fromkeys(part), levels_left, budget) else _INEXACT
        is_sequence = kind is list or kind is tuple
        column = part if is_sequence else [part]
        budget.spend(len(column))
        budget.has_tuples |= kind is tuple
        if not column:
            return part
        first = column[0].__class__
        if (check := class_check(first, levels_left - 1)) and check(column, budget):
            return to_sorted(part)
        if (check := class_check(first)) and check(column, budget):
            self.may_have_details = True
            return plain if fits(plain := to_sorted(part), levels_left, budget) else _INEXACT
        if is_sequence:
            return _CONTAINER
        return part if fits(part, levels_left, budget) else _INEXACT

    def convert_inexact(self, part: object) -> object:
        """Convert a part of any types. Raises `UsageError` with the path of an invalid part."""
        self.is_exact = False
        self.may_have_details = True
        if self.is_plain is None:  # this also bounds the rest of the walk
            value, depth_max = self._value, self._depth_max
            self.is_plain = check_size(value, depth_max) or check_value(value, depth_max)
        try:
            return part if self.is_plain else as_plain(part)
        except LimitExceeded:
            raise
        except (TypeError, ValueError) as error:
            raise UsageError(f"the value cannot be stored or sent: {error}") from error


def kinds_outside_objects(value: object) -> set[type]:
    """Return the classes of a valid value's parts, without the fields of dataclasses and models."""
    kinds: set[type] = set()
    level: list[Any] = [value]
    while level:
        present = {*map(type, level)}
        kinds |= present
        nested = {kind for kind in present if issubclass(kind, _CONTAINERS)}
        level = [part for part in level if type(part) in nested] if nested else []
        mappings = (part.values() for part in level if issubclass(type(part), dict | frozendict))
        level = [*chain.from_iterable(level), *chain.from_iterable(mappings)]
    return kinds


@lru_cache(maxsize=1024)
def differs_from_value(kind: type) -> bool:
    """Return whether a class is an enum whose members do not equal their values."""
    return issubclass(kind, Enum) and not issubclass(kind, (str, int, float, bytes, tuple))
