"""Fast construction of named tuples on hot paths."""

from collections.abc import Callable
from functools import partial
from typing import Any


def maker[T: tuple[Any, ...]](kind: type[T]) -> Callable[[tuple[Any, ...]], T]:
    """Return a factory that takes a tuple of all fields and skips the Python-level constructor."""
    return partial(tuple.__new__, kind)  # pyright: ignore[reportUnknownMemberType]
