"""Estimates the memory that objects use, in bounded time.

It visits a limited number of objects, and extrapolates from an even sample of each large container.
Classes, functions and modules are shared, so they do not count.
"""

import sys
from collections import deque
from collections.abc import Collection, Iterable
from itertools import chain, islice
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, Final, cast

OBJECTS_MAX: Final = 2000
ELEMENTS_MAX: Final = 64
"""The sample size for one container."""
_SHARED: Final = (type, FunctionType, MethodType, BuiltinFunctionType, ModuleType)
_FLAT: Final = (str, bytes, bytearray, memoryview, int, float, bool, complex, type(None))


def weigh(values: Iterable[object]) -> int:
    """Estimate the bytes that these values use, including their contents."""
    seen: set[int] = set()
    todo: deque[tuple[object, float]] = deque((value, 1.0) for value in values)
    total = 0.0
    left = OBJECTS_MAX
    while todo and left > 0:
        one, times = todo.popleft()
        if isinstance(one, _SHARED) or id(one) in seen:
            continue
        seen.add(id(one))
        left -= 1
        total += times * sys.getsizeof(one, 64)
        if not isinstance(one, _FLAT):
            todo.extend(_inside(one, times))
    if todo and left <= 0:  # extrapolate to the unvisited objects
        total *= 1 + len(todo) / OBJECTS_MAX
    return int(total)


def _inside(one: object, times: float) -> Iterable[tuple[object, float]]:
    if isinstance(one, dict | list | tuple | set | frozenset | deque):
        items = cast("dict[Any, Any] | list[Any]", one)
        share = times * max(1.0, len(items) / ELEMENTS_MAX)
        parts = chain(*_some(items.items())) if isinstance(items, dict) else _some(items)
        return [(part, share) for part in parts]
    own: object = getattr(one, "__dict__", None)
    return [(cast(object, own), times)] if isinstance(own, dict) else []


def _some(items: Collection[Any]) -> Iterable[Any]:
    """Return an even sample of at most `ELEMENTS_MAX` items."""
    if len(items) <= ELEMENTS_MAX:
        return items
    step = len(items) / ELEMENTS_MAX
    wanted = {int(n * step) for n in range(ELEMENTS_MAX)}
    last = max(wanted) + 1
    return (item for n, item in enumerate(islice(items, last)) if n in wanted)
