"""The stores in which quorate keeps its own data."""

from __future__ import annotations

import re
from typing import Final

from quorate.core.errors import UsageError

_INTERNAL: Final = re.compile(r"quorate\.(agents|topics|requests\.\d+)")
"""Exact names: earlier releases let a program name its own store `quorate.something`."""


def refuse_internal_store(name: object) -> None:
    """Raise `UsageError` if `name` is a store of agent state, topics or request IDs."""
    if isinstance(name, str) and _INTERNAL.fullmatch(name):
        raise UsageError(
            f"the store {name!r} is quorate's own: choose a name that does not start with "
            "'quorate.'"
        )
