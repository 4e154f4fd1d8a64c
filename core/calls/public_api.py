"""Keeps the members that only quorate's own layers use out of completion and `help()`."""

from inspect import currentframe
from traceback import walk_stack
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from abc import ABCMeta as _Metaclass
else:
    _Metaclass = type(Protocol)  # so that a program's subclass may also derive from a protocol


def is_called_by(*modules: str) -> bool:
    """Return whether one of the modules is on the stack. `help()` has no hook except `dir()`."""
    # `__name__` would be "__main__" under `python -m pydoc`.
    specs = (frame.f_globals.get("__spec__") for frame, _ in walk_stack(currentframe()))
    return any(spec is not None and spec.name in modules for spec in specs)


def internal_names(cls: type) -> set[str]:
    """Return the names that a class and its bases list in `_quorate_hidden`."""
    return {name for part in cls.__mro__ for name in vars(part).get("_quorate_hidden", "").split()}


class _PublicClass(_Metaclass):
    __instancecheck__ = type.__instancecheck__  # that of protocols is slow

    def __dir__(cls) -> set[str]:
        # Programs that inspect a class, as `mock.create_autospec` does, need all its members.
        names = set(super().__dir__())
        return names - internal_names(cls) if is_called_by("pydoc", "rlcompleter") else names


class PublicApi(metaclass=_PublicClass):
    """The base of a public class that lists internal members in the string `_quorate_hidden`."""

    __slots__ = ()

    def __dir__(self) -> set[str]:
        names = set(super().__dir__())
        is_mocked = is_called_by("unittest.mock", "mock.mock")
        return names if is_mocked else names - internal_names(type(self))
