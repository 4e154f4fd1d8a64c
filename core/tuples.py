"""Named tuples where one is made for every call. Pure."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

T = TypeVar("T", bound=tuple[Any, ...])


def maker(kind: type[T]) -> Callable[[tuple[Any, ...]], T]:
    """What makes one of all its fields in order, without the class's constructor in Python."""
    return partial(tuple.__new__, kind)  # pyright: ignore[reportUnknownMemberType]
