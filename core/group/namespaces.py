"""The key-value namespaces in which quorate keeps its own records."""

import re
from typing import Final

from quorate.core.calls.caller import Resource
from quorate.core.errors import UsageError

RESERVED_PREFIXES: Final = ("quorate.", "s:", "e:", "c:")
"""Cluster records, and the strong records of stores, event logs and caches."""
RECEIPTS: Final = "quorate.receipts"
"""The calls that handlers and runs have made: see `hosts/agents/model/repeated_attempts.py`."""
CALLER_MAINTAINED: Final = ("quorate.limits", "quorate.breakers", "quorate.barriers", RECEIPTS)
"""Clients write these through the key-value calls, and no host depends on them."""
INTERNAL_STORE: Final = re.compile(r"quorate\.(agents|topics|requests\.\d+)")
"""Exact names: earlier releases let a program name its own store `quorate.something`."""


def is_reserved(name: str) -> bool:
    """Return whether only quorate itself may use the namespace `name`."""
    return f"{name}.".startswith(RESERVED_PREFIXES) and name not in CALLER_MAINTAINED


def check_namespace(name: object, *, reserved: bool = False) -> str:
    """Return `name` if a program may use it as a namespace.

    Raises:
        UsageError: `name` is not a string, or it is reserved and `reserved` is false.
    """
    if not isinstance(name, str):
        raise UsageError(f"a namespace must be a string, not {name!r:.60}")
    if is_reserved(name) and not reserved:
        raise UsageError(
            f"the namespace {name!r:.60} is quorate's own: choose a name that is not 'quorate' and "
            "does not start with 'quorate.', 's:', 'e:' or 'c:'. To reach keys that your program "
            "already keeps there, pass reserved=True on a host"
        )
    return str.__str__(name)


def namespace_resource(namespace: str) -> Resource:
    """Describe a namespace of `kv` for the caller of its methods."""
    return Resource(namespace or "kv", namespace.startswith(RESERVED_PREFIXES))


def named_resource(name: str) -> Resource:
    """Describe a store, an event log, a queue or a topic for the caller of its methods."""
    return Resource(name, bool(INTERNAL_STORE.fullmatch(name)))
