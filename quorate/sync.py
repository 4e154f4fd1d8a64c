"""The blocking API, for programs without an event loop.

See `docs/reference/sync-api.md`. The types are in `sync.pyi`.
"""

from typing import Any

import quorate
from quorate.hosts.sync.client_and_host import Client, Host, connect
from quorate.hosts.sync.wrappers import Handle
from quorate.hosts.sync.wrapping_rules import is_facade

__all__ = ["Client", "Host", "connect"]


def __getattr__(name: str) -> Any:
    """Resolve names such as `quorate.sync.Lock` and `Store[int]`, for use in annotations."""
    found = getattr(quorate, name, None) if name[:1].isupper() else None
    if isinstance(found, type) and is_facade(found):
        return Handle
    raise AttributeError(
        f"quorate.sync has no {name!r}; import value and error classes from quorate"
    )
