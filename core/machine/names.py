"""The state machine's name registry. A name has at most one registration at a time.

A registration's epoch is the revision that created it, so later ones have higher epochs. A former
holder cannot remove its successor's registration: `unregister` can name an epoch, and an ending
lease removes only the names still attached to it.
"""

from typing import Any

from quorate.core.machine import lease_attachments
from quorate.core.machine.lease_attachments import Attachments
from quorate.core.machine.name_index import NameIndex
from quorate.core.machine.records import Registration
from quorate.core.machine.results import LEASE_EXPIRED, LEASE_FULL, NOT_FOUND, Result, failed
from quorate.core.machine.store import NAMES
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.values import codec


class Names:
    """All registrations. `count` is their number."""

    __slots__ = ("_attachments", "_fx", "_index", "count")

    def __init__(self, fx: WriteBatch, attachments: Attachments, count: int) -> None:
        self._fx = fx
        self._attachments = attachments
        self._index = NameIndex(fx, NAMES)
        self.count = count

    # --- commands ---------------------------------------------------------------------------------

    def register(self, command: list[Any]) -> Result:
        """Return `[revision, "registered" | "existing" | "replaced", registration]`.

        The failure name_taken includes the current registration.
        """
        _, _, name, value, meta, lease, policy = command
        fx = self._fx
        present = self.get(name)
        if present is not None and policy != "replace":
            if policy == "use_existing":
                return [fx.revision, "existing", self._answer(present)]
            return failed("name_taken", self._answer(present))
        if lease:
            room = self._attachments.room(lease)
            if room is None:
                return LEASE_EXPIRED
            if room < 1:
                return LEASE_FULL
        revision = fx.next_revision()
        key = name.encode()
        self._attachments.move(
            0 if present is None else present.lease, lease, lease_attachments.NAME, key
        )
        registration = Registration(name, revision, revision, value, meta, lease)
        self._put(registration)
        fx.event("name.registered", name, value, revision, lease, meta)
        if present is not None:
            return [revision, "replaced", self._answer(registration)]
        self.count += 1
        self._index.add(name)
        return [revision, "registered", self._answer(registration)]

    def unregister(self, command: list[Any]) -> Result:
        """Return `[revision, removed epoch]`. The epoch is 0 if the name was not registered."""
        _, _, name, epoch = command
        fx = self._fx
        present = self.get(name)
        if present is None:
            return [fx.revision, 0]
        if epoch and present.epoch != epoch:
            return failed("stale_epoch", self._answer(present))
        revision = fx.next_revision()
        if present.lease:
            self._attachments.detach(present.lease, lease_attachments.NAME, name.encode())
        self._erase(present)
        return [revision, present.epoch]

    def update_meta(self, command: list[Any]) -> Result:
        """[revision, registration]"""
        _, _, name, meta, epoch = command
        fx = self._fx
        present = self.get(name)
        if present is None:
            return NOT_FOUND
        if epoch and present.epoch != epoch:
            return failed("stale_epoch", self._answer(present))
        revision = fx.next_revision()
        changed = present._replace(meta=meta, revision=revision)
        self._put(changed)
        fx.event("name.updated", name, changed.value, changed.epoch, changed.lease, meta)
        return [revision, self._answer(changed)]

    def on_lease_gone(self, lease: int, key: bytes) -> None:
        present = self.get(key.decode())
        if present is not None and present.lease == lease:
            self._erase(present)

    def _answer(self, registration: Registration) -> list[Any]:
        self._fx.carried_bytes = len(registration.value) + len(registration.meta)
        return list(registration)

    def _put(self, registration: Registration) -> None:
        self._fx.put(NAMES, registration.name.encode(), codec.dumps(registration[1:]))

    def _erase(self, present: Registration) -> None:
        self._fx.delete(NAMES, present.name.encode())
        self._index.discard(present.name)
        self.count -= 1
        self._fx.event(
            "name.removed", present.name, None, present.epoch, present.lease, present.meta
        )

    # --- reads ------------------------------------------------------------------------------------

    def get(self, name: str) -> Registration | None:
        data = self._fx.get(NAMES, name.encode())
        return None if data is None else Registration(name, *codec.loads(data))

    def find(self, prefix: str, pattern: str | None, limit: int, after: str) -> list[Registration]:
        """Return the registrations after `after` that start with `prefix` and match `pattern`."""
        rows = self._index.find(prefix, pattern, limit, after)
        return [Registration(name, *codec.loads(data)) for name, data in rows]

    def count_prefix(self, prefix: str) -> int:
        """How many names begin with `prefix`."""
        return self._index.count(prefix) if prefix else self.count
