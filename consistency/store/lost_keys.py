"""Records in the group that keys were lost because all of their owners were removed.

A session knows how far each host's updates go, but not which keys they wrote. After such a loss it
would therefore read a missing key without noticing. Instead, every session that began before the
loss fails once with `SessionLost`.
"""

from collections.abc import Collection
from typing import NamedTuple

from quorate.consistency.catalog import NAMESPACE, stored_value
from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.merge import MS_SHIFT
from quorate.core.coordination.kv import KV
from quorate.core.group.group import Group

KEY = "lost"
SAME_LOSS_MS = 60_000
"""Each new owner reports a loss. Reports of the same hosts within this time are one loss."""


class Loss(NamedTuple):
    """The latest loss."""

    first_revision: int
    """Identifies the group, because a restored or recovered group numbers its log from 0."""
    log_index: int
    """A session that has seen the group's log up to here knows of the loss."""
    stamp: int
    hosts: list[str]


class LostKeys:
    """One host's view of the record."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._revision = -1
        self._latest: Loss | None = None

    @property
    def latest(self) -> Loss | None:
        """The latest loss in this group, according to this host's copy of its state."""
        machine = self._group.machine
        if machine.revision != self._revision:
            self._revision = machine.revision
            fields = stored_value(machine, KEY)
            loss = Loss(*fields[: len(Loss._fields)]) if fields else None
            self._latest = loss if loss and loss.first_revision == machine.first_revision else None
        return self._latest

    def unknown_to(self, past: Past) -> Loss | None:
        """Return the latest loss if a session with this past may have had updates in it."""
        loss = self.latest
        if loss is None or not past.vector:
            return None
        return loss if past.strong < loss.log_index and past.stamp < loss.stamp else None

    async def record(self, hosts: Collection[str], stamp: int) -> None:
        """Record that keys were lost with `hosts`, unless another host has just done so.

        Raises:
            Unavailable: The group could not be reached.
            Refused: Another host recorded a loss at the same time.
        """
        machine = await self._group.read_point("linearizable", None)
        known = self.latest
        row = machine.kv_get(KEY, NAMESPACE)
        is_recent = known is not None and (stamp - known.stamp) >> MS_SHIFT < SAME_LOSS_MS
        if known and is_recent and set(hosts) <= set(known.hosts):
            return
        loss = Loss(machine.first_revision, machine.applied_index + 1, stamp, sorted(hosts))
        version = row.version if row else 0
        await KV(self._group, NAMESPACE).cas(KEY, list(loss), version=version)
