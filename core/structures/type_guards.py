"""Type guards for decoded data and for arguments.

Unlike `isinstance`, the guards for containers give the items the type `Any`.
"""

from collections.abc import Iterable
from math import inf
from typing import Any, TypeGuard, TypeIs


def is_int(value: object, least: int = 0, most: float = inf) -> TypeGuard[int]:
    """Return whether `value` is an int, and not a bool, from `least` to `most`."""
    return type(value) is int and least <= value <= most


def are_all(kind: type, values: Iterable[object]) -> bool:
    """Return whether every value has exactly that type."""
    return set(map(type, values)) <= {kind}


def is_list(value: object) -> TypeIs[list[Any]]:
    return isinstance(value, list)


def is_list_or_tuple(value: object) -> TypeIs[list[Any] | tuple[Any, ...]]:
    return isinstance(value, (list, tuple))


def is_dict(value: object) -> TypeIs[dict[Any, Any]]:
    return isinstance(value, dict)


def as_list(value: object) -> list[Any]:
    """Return `value` if it is a list, and otherwise an empty one."""
    return value if is_list(value) else []


def as_dict(value: object) -> dict[Any, Any]:
    """Return `value` if it is a dict, and otherwise an empty one."""
    return value if is_dict(value) else {}
