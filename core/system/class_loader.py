"""Loads classes named as "module:Class" on a command line, in a message or in a record.

Importing a module can run any code, so the caller must decide whether the name may be loaded.
"""

import inspect
from importlib import import_module
from typing import Any

from quorate.core.errors import UnknownClass


def load_class[T](path: str, base: type[T], base_name: str) -> type[T]:
    """Import "module:Class", which must be a subclass of `base`. Raises `UnknownClass`."""
    module, _, name = path.partition(":")
    if not module or not name:
        raise UnknownClass(f'{path!r} does not name a class: write it as "module:Class"')
    try:
        found: Any = import_module(module)
        for part in name.split("."):
            found = getattr(found, part)
    except (Exception, SystemExit) as error:
        reason = f"{type(error).__name__}: {error}"
        if isinstance(error, ModuleNotFoundError) and f"{module}.".startswith(f"{error.name}."):
            reason += (
                " (install the module, or add its directory to PYTHONPATH, as in PYTHONPATH=.)"
            )
        raise UnknownClass(f"the class {path!r} cannot be loaded: {reason}") from error
    if not (inspect.isclass(found) and issubclass(found, base)):
        raise UnknownClass(f"{path!r} is not a class that inherits from {base_name}")
    return found
