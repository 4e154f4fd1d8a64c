"""Tests for the shape of decoded data. Unlike `isinstance`, they give the items the type `Any`."""

from __future__ import annotations

from typing import Any, TypeIs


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
