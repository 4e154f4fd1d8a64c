"""Copies the argument `default=`, so that no two calls or attempts share a mutable value."""

from collections import deque
from collections.abc import MutableMapping, MutableSequence, MutableSet
from copy import deepcopy
from typing import Any, Final

from quorate.core.values.typed.discarded_fields import attributes_by_key

_CONTAINERS: Final = (MutableMapping, MutableSequence, MutableSet, deque, tuple)


def own_copy[T](default: T) -> T:
    """Return a deep copy of a container or a declared value. A sentinel keeps its identity."""
    kind: Any = default.__class__
    if default is None or not (issubclass(kind, _CONTAINERS) or attributes_by_key(kind)):
        return default
    try:
        return deepcopy(default)
    except TypeError:  # it holds something like a lock, so it is not a value that can be stored
        return default
