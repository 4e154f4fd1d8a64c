"""Comparison and formatting of history values, and version vector arithmetic.

Values are compared as JSON, so `true` differs from 1. The checkers have their own vector functions
so that they do not depend on the code that they check.
"""

import json
from collections.abc import Hashable, Mapping
from typing import Any, cast

from quorate.core.structures.type_guards import is_dict, is_list_or_tuple

Actor = int | str
Versions = Mapping[Actor, int]
"""A version vector: the highest sequence number seen of each actor."""

SHOWN_LETTERS_MAX = 60


def freeze(value: Any) -> Hashable:
    """Return a hashable form of a value. Two forms are equal if the values are equal as JSON."""
    if isinstance(value, bool):
        return ("bool", value)
    if is_list_or_tuple(value):
        return ("list", *map(freeze, value))
    if is_dict(value):
        return ("dict", frozenset((freeze(name), freeze(item)) for name, item in value.items()))
    if isinstance(value, set | frozenset):
        return ("set", frozenset(map(freeze, cast("set[Any]", value))))
    return value


def is_a(value: object, *types: type) -> bool:
    """Like `isinstance`, but a bool is not a number."""
    return isinstance(value, types) and not isinstance(value, bool)


def named_versions(versions: Versions | None) -> dict[str, int] | None:
    """Return a version vector with the string keys that JSON requires."""
    return None if versions is None else {str(actor): seq for actor, seq in versions.items()}


def show(value: Any) -> str:
    """The value as one short line."""
    text = json.dumps(value, ensure_ascii=False, default=repr)
    return text if len(text) <= SHOWN_LETTERS_MAX else text[: SHOWN_LETTERS_MAX - 1] + "…"


INITIAL = 0
"""The number of None, with which every register starts."""


class ValueInterner:
    """Maps equal values to the same small integer, so that the search compares integers."""

    def __init__(self) -> None:
        self._known: dict[Hashable, int] = {None: INITIAL}
        self.values: list[Any] = [None]

    def of(self, value: Any) -> int:
        number = self._known.setdefault(freeze(value), len(self.values))
        if number == len(self.values):
            self.values.append(value)
        return number
