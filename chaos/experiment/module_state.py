"""Keeps a user's check from reading module variables that were changed in other processes.

In virtual time, a check shares its modules with the hosts. In real processes it has its own copies,
which stay empty, so that `assert not violations` would pass whatever happened.
"""

import sys
from collections.abc import Collection, Generator, Iterable
from contextlib import ExitStack, contextmanager
from importlib import import_module
from unittest.mock import patch

Variable = tuple[str, str]
"""A module and a name in it."""


class ModuleState:
    """Finds the variables of some modules that this process has changed since their import."""

    def __init__(self, modules: Iterable[str]) -> None:
        self._unchanged = {
            (module, name): _contents((module, name))
            for module in modules
            for name in list(vars(import_module(module)))
            if not name.startswith("__")
        }

    def take_changed(self) -> list[Variable]:
        """Return the changed variables that no earlier call has returned."""
        changed = [key for key, first in self._unchanged.items() if _contents(key) != first]
        for variable in changed:
            del self._unchanged[variable]
        return changed


def _contents(variable: Variable) -> str:
    module, name = variable
    try:
        value: object = getattr(sys.modules[module], name, None)
        if type(value).__module__ == module:
            return repr((value, getattr(value, "__dict__", None)))
        is_data = issubclass(type(value), Collection | int | float | None)
        return repr(value) if is_data else ""
    except Exception:  # a lazy import or a `__repr__` failed, or a thread is changing the value
        return "unreadable"


@contextmanager
def hidden(variables: Iterable[Variable]) -> Generator[None]:
    """Remove the variables from their modules in a block, so that reading one raises an error."""
    with ExitStack() as restore:
        for module, name in variables:
            restore.enter_context(patch.dict(vars(sys.modules[module]))).pop(name, None)
        yield
