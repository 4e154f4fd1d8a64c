"""Keeps the members that only quorate's own layers use out of completion and `help()`.

Many of them were released without a leading underscore, so they must keep their names.
"""

from __future__ import annotations

from abc import ABCMeta
from inspect import currentframe, getmodulename
from traceback import walk_stack


def is_called_by(*modules: str) -> bool:
    """Return whether one of the modules is on the stack. `help()` has no hook except `dir()`."""
    frames = walk_stack(currentframe())
    return any(getmodulename(frame.f_code.co_filename) in modules for frame, _ in frames)


def internal_names(cls: type) -> set[str]:
    """Return the names that a class and its bases list in `_internal`."""
    return {name for part in cls.__mro__ for name in vars(part).get("_internal", "").split()}


class _PublicClass(ABCMeta):
    def __dir__(cls) -> set[str]:
        # Programs that inspect a class, as `mock.create_autospec` does, need all its members.
        names = set(super().__dir__())
        return names - internal_names(cls) if is_called_by("pydoc", "rlcompleter") else names


class PublicApi(metaclass=_PublicClass):
    """The base of a public class that lists internal members in the string `_internal`."""

    __slots__ = ()

    def __dir__(self) -> set[str]:
        return set(super().__dir__()) - internal_names(type(self))
