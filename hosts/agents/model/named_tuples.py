"""Builds named tuples from the lists of fields that hosts store and exchange."""

from collections.abc import Sequence
from typing import Any


def from_fields[R: tuple[Any, ...]](kind: type[R], fields: Sequence[Any]) -> R:
    """Build a named tuple, without the trailing fields that a later release has added."""
    named: Any = kind
    return named(*fields[: len(named._fields)])
