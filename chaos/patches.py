"""Temporary patches to modules and classes, for injected bugs and the simulator's probes."""

from collections.abc import Generator, Iterable
from contextlib import ExitStack, contextmanager
from importlib import import_module
from typing import Any
lazy from unittest.mock import patch

from quorate.core.errors import UsageError

Change = tuple[Any, str, Any]
"""A patch: the module or class, the attribute's name, and its replacement."""

_permanent = ExitStack()


@contextmanager
def changed(changes: Iterable[Change]) -> Generator[None]:
    """Apply patches for the duration of a `with` block.

    Args:
        changes: The patches, which are undone in reverse order.

    Raises:
        AttributeError: A patched attribute does not exist.
    """
    with ExitStack() as applied:
        for owner, name, replacement in changes:
            applied.enter_context(patch.object(owner, name, replacement))
        yield


def changes_of(bug: str | None) -> tuple[Change, ...]:
    """Return the patches that inject a bug, or no patches for None.

    Args:
        bug: The bug as "module:name". The module's function `changes(name)` returns the patches.

    Raises:
        UsageError: There is no such bug.
    """
    if not bug:
        return ()
    module, _, name = bug.rpartition(":")
    if not module:
        raise UsageError(f'{bug!r} does not name an injected bug: write it as "module:name"')
    try:
        changes = import_module(module).changes
    except (ImportError, AttributeError) as error:
        raise UsageError(f"the injected bug {bug!r} cannot be loaded: {error}") from error
    return changes(name)


def bug_name(bug: str | None) -> str | None:
    """Return the name in "module:name", which `--plant` accepts and reports show."""
    return bug and bug.rpartition(":")[2]


def inject(bug: str | None) -> None:
    """Inject a bug into this process permanently. Call it before any `Host` is built."""
    _permanent.enter_context(changed(changes_of(bug)))
