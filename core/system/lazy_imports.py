"""Copes with lazy imports, which `-X lazy_imports=all` makes of every import of a module.

A lazy import that is first used on a running host blocks its event loop. It also fails, or loads
another release, after a deploy has replaced the files.
"""

import sys
from types import LazyImportType
from typing import Final

_ON_DEMAND: Final = (
    *("quorate.__main__", "quorate.bench", "quorate.chaos"),
    *("quorate.hosts.cli", "quorate.hosts.sync", "quorate.hosts.testing"),
)
"""The entry points, whose lazy imports lead to parts that the program may never use."""


def load_deferred_imports() -> None:
    """If all imports are lazy, resolve those of quorate's modules, and of the modules they load."""
    if sys.get_lazy_imports() != "all":
        return
    done = {"quorate"}
    while names := {name for name in list(sys.modules) if name.startswith("quorate.")} - done:
        done |= names
        for module in (
            sys.modules[name] for name in sorted(names) if not name.startswith(_ON_DEMAND)
        ):
            for attribute, value in list(getattr(module, "__dict__", {}).items()):
                if type(value) is LazyImportType:
                    getattr(module, attribute)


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
