"""The spaces that can be watched, and the events of an entry. `core/group` delivers the events."""

from typing import Any, Literal

from quorate.core.machine.write_batch import EVENT_FIELDS

Space = Literal["kv", "name", "lock", "election", "lease", "agent"]


def changed_keys(events: list[Any], namespace: str) -> list[str]:
    """Return the keys of a namespace that the flattened events of an entry wrote or deleted."""
    namespaces = events[2::EVENT_FIELDS]
    if namespace not in namespaces:
        return []
    keys = events[3::EVENT_FIELDS]
    return [key for ns, key in zip(namespaces, keys, strict=True) if ns == namespace]
