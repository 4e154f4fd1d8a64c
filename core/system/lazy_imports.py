"""Copes with lazy imports, which `-X lazy_imports=all` makes of every import of a module.

A lazy import that is first used on a running host blocks its event loop. It also fails, or loads
another release, after a deploy has replaced the files.
"""

import sys
from contextlib import suppress
from types import LazyImportType
from typing import Final
lazy from pkgutil import resolve_name

_ON_DEMAND: Final = (
    *("quorate.__main__", "quorate.bench", "quorate.chaos"),
    *("quorate.hosts.cli", "quorate.hosts.sync", "quorate.hosts.testing"),
)
"""The entry points, whose lazy imports lead to parts that the program may never use."""

_resolved_modules = {"quorate"}


def resolve_lazy_imports() -> None:
    """Resolve the lazy imports of quorate's loaded modules, and of the modules that they load."""
    while names := {n for n in list(sys.modules) if n.startswith("quorate.")} - _resolved_modules:
        for name in sorted(names):
            module = None if name.startswith(_ON_DEMAND) else sys.modules[name]
            for attribute, value in list(getattr(module, "__dict__", {}).items()):
                if type(value) is LazyImportType:
                    getattr(module, attribute)
            _resolved_modules.add(name)


def load_deferred_imports() -> None:
    """Do what ordinary imports would have done by now, if all imports are lazy."""
    if sys.get_lazy_imports() == "all":
        resolve_lazy_imports()


def load_lazily_imported(name: str) -> bool:
    """Resolve the program's lazy imports that may lead to a class. Returns whether there are any.

    Python would load the class only when an `except` clause names it, which is too late for an
    exception that was rebuilt without it.

    Args:
        name: The qualified name of the class, with its module.
    """
    parts = name.split(".")
    paths = {".".join(parts[:end]) for end in range(1, len(parts) + 1)}
    wanted = [one for one in set(sys.lazy_modules) if one in paths or one.endswith(f".{parts[-1]}")]
    for path in sorted(wanted):
        with suppress(Exception):  # the program gets this error when it uses the name
            resolve_name(path)
    return bool(wanted)


def loaded_value(value: object) -> object:
    """Return the target of a lazy import, or None if that is not loaded. Other values pass.

    This imports nothing, so it suits code that examines the globals of a program.
    """
    seen: set[str] = set()
    while type(value) is LazyImportType:
        path = repr(value).split("'")[1]  # the object has no attribute for its target
        if path in seen:
            return None
        seen.add(path)
        module, _, name = path.rpartition(".")
        value = sys.modules.get(path) or getattr(sys.modules.get(module), "__dict__", {}).get(name)
    return value
