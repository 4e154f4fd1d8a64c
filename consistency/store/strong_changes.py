"""Tells the listeners of `Store.on_change` about strong writes."""

from collections.abc import Callable, Iterator

from quorate.core.group.group import Group
from quorate.core.machine.write_batch import EVENT_FIELDS, STORE_PREFIX

PAGE_KEYS = 256


class StrongChanges:
    """The listeners of one host. Each is called with a key, and must not raise."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._listeners: dict[Callable[[str], None], str] = {}
        """The namespace of each listener."""
        self._revision = 0

    def listen(self, store: str, listener: Callable[[str], None]) -> None:
        if not self._listeners:
            self._revision = self._group.machine.revision
        self._listeners[listener] = STORE_PREFIX + store

    def forget(self, listener: Callable[[str], None]) -> None:
        self._listeners.pop(listener, None)

    def rename(self, store: str, successor: str) -> None:
        """Pass the listeners of a deleted store to its successor."""
        for listener, ns in self._listeners.items():
            if ns == STORE_PREFIX + store:
                self._listeners[listener] = STORE_PREFIX + successor

    def on_applied(self, *, is_snapshot: bool) -> None:
        """Report the keys that the last entry, or an installed snapshot, has changed."""
        if not self._listeners:
            return
        machine = self._group.machine
        before, self._revision = self._revision, machine.revision
        events = machine.entry_events
        changed = [*zip(events[2::EVENT_FIELDS], events[3::EVENT_FIELDS], strict=True)]
        for listener, ns in [*self._listeners.items()]:
            keys = (key for place, key in changed if place == ns)
            for key in self._changed_after(ns, before) if is_snapshot else keys:
                if listener in self._listeners:
                    listener(key)

    def _changed_after(self, ns: str, revision: int) -> Iterator[str]:
        machine = self._group.machine
        after = ""
        yield from (row.key for row in machine.kv_rows("", ns) if row.mod_revision > revision)
        while page := machine.tombstones.page(ns, after, PAGE_KEYS):
            yield from (row.key for row in page if row.mod_revision > revision)
            after = page[-1].key
