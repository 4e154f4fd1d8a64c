"""What travels with a message beside its content.

The law of this file: who sends or stores a message keeps `capture()` with it; who handles it does
so within `resumed`. Where nothing is set, nothing travels.
"""

from __future__ import annotations

from collections.abc import Generator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

Carried = dict[str, Any] | None
"""A plain value."""
correlation_id: ContextVar[str] = ContextVar("quorate_correlation_id", default="")


def capture() -> Carried:
    """Of the task that calls."""
    id_ = correlation_id.get()
    return {"c": id_} if id_ else None


@contextmanager
def resumed(carried: Carried, what: str) -> Generator[None, None, None]:
    """The block goes on with what was captured. `what`: the name of the work."""
    token = correlation_id.set((carried or {}).get("c", ""))
    try:
        yield
    finally:
        correlation_id.reset(token)
