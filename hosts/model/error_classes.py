"""Names the classes of an exception, and finds them again in the receiving process.

Invariants: a name from a peer or a journal never causes an import, and no constructor or
`__init_subclass__` of the program runs to rebuild an exception.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from inspect import getattr_static
from typing import Final, TypeGuard, cast

from quorate.core.errors import QuorateError
from quorate.core.value_checks import writable

CLASSES_MAX: Final = 32
"""How many of an exception's classes are named."""
NAMESAKES_MAX: Final = 16
"""How many classes with one name are used. A function or a factory can define many."""
_NEVER: Final = (StopIteration, StopAsyncIteration)
"""These would end the caller's loops."""


def class_name(kind: type) -> str:
    """Return the qualified name of a class, without the module for a built-in one."""
    module = kind.__module__
    return kind.__qualname__ if module == "builtins" else f"{module}.{kind.__qualname__}"


def class_names(kind: type[BaseException]) -> list[str]:
    """Return the names of an exception class and its bases, most specific first."""
    named = [one for one in kind.__mro__ if _is_exception(one) and one is not Exception]
    return [writable(class_name(one)) for one in named[:CLASSES_MAX]]


def find_classes(names: Sequence[str], base: type[QuorateError]) -> list[type[Exception]]:
    """Return the classes in this process that `class_names` named, most specific first.

    Args:
        names: Qualified names. Unknown ones are skipped.
        base: The quorate error that the exception travels as. No name can make it another one.
    """
    found: list[type[Exception]] = [Exception]
    for name in reversed(names[:CLASSES_MAX]):
        kind = _by_name(name)
        found += [kind] if kind is not None and kind not in found else _by_descent(name, found)
    return [
        one
        for one in reversed(found)
        if not issubclass(one, _NEVER) and (issubclass(one, base) or not _is_own(one))
    ]


def _by_name(name: str) -> type[Exception] | None:
    parts = name.split(".")
    for cut in range(len(parts) - 1, -1, -1):
        found: object = sys.modules.get(".".join(parts[:cut]) or "builtins")
        if found is None:
            continue
        for part in parts[cut:]:
            found = getattr_static(found, part, None)  # a module's `__getattr__` may import
        return found if _is_exception(found) else None
    return None


def _by_descent(name: str, bases: list[type[Exception]]) -> list[type[Exception]]:
    """Find classes that their module does not export, such as those defined in a function."""
    found = {
        one: None
        for base in bases
        for one in type.__subclasses__(base)
        if name.endswith(one.__qualname__) and class_name(one) == name and one not in bases
        if all(parent in bases for parent in one.__bases__ if _is_exception(parent))
    }
    return list(found)[-NAMESAKES_MAX:]


def _is_exception(found: object) -> TypeGuard[type[Exception]]:
    is_class = issubclass(type(found), type)  # `isinstance` would evaluate a lazy proxy
    return is_class and issubclass(cast(type, found), Exception)


def _is_own(kind: type) -> bool:
    return issubclass(kind, QuorateError)
