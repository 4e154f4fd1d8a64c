"""Stateless event filters for watches. `core/group` delivers the events."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Literal

from quorate.core.machine.patterns import Pattern
from quorate.core.machine.records import Event
from quorate.core.machine.write_batch import EVENT_FIELDS

Space = Literal["kv", "name", "lock", "election", "lease", "agent"]


@dataclass(frozen=True, slots=True)
class WatchFilter:
    """Matches events by space, namespace, exact key, prefix and pattern. None matches anything."""

    space: Space | None = "kv"
    ns: str | None = None
    key: str | None = None
    prefix: str | None = None
    pattern: str | None = None
    _pattern: Pattern | None = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        compiled = None if self.pattern is None else Pattern(self.pattern)
        object.__setattr__(self, "_pattern", compiled)

    def matches(self, event: Event) -> bool:
        key = event.key
        return (
            (self.space is None or event.kind.startswith(self.space + "."))
            and (self.ns is None or event.ns == self.ns)
            and (self.key is None or key == self.key)
            and (self.prefix is None or key.startswith(self.prefix))
            and (self._pattern is None or self._pattern.matches(key))
        )


def changed_keys(events: list[Any], namespace: str) -> list[str]:
    """Return the keys of a namespace that the flattened events of an entry wrote or deleted."""
    namespaces = events[2::EVENT_FIELDS]
    if namespace not in namespaces:
        return []
    keys = events[3::EVENT_FIELDS]
    return [key for ns, key in zip(namespaces, keys, strict=True) if ns == namespace]
