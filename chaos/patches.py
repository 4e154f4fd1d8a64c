"""Temporary patches to modules and classes, for injected bugs and the simulator's probes."""

from collections.abc import Generator, Iterable
from contextlib import ExitStack, contextmanager
from typing import Any
from unittest.mock import patch

Change = tuple[Any, str, Any]
"""A patch: the module or class, the attribute's name, and its replacement."""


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
