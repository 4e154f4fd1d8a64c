"""Tracks the owners of agents. An owner is `agent:<name>` or `lease:<id>`.

An agent's record lists its owners, and each owner has a row for every agent that it owns. For a
lease, that row is an attachment. Callers must check `refusal` before `tie`. An agent keeps running
if it never had an owner, or if its last owner is removed explicitly.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from quorate.core.machine import lease_attachments as attached
from quorate.core.machine.agent_rows import CHILD, AgentRows, number
from quorate.core.machine.lease_attachments import Attachments
from quorate.core.machine.limits import AGENT_OWNERS_MAX
from quorate.core.machine.records import AgentRecord
from quorate.core.machine.results import (
    AGENT_FULL,
    LEASE_FULL,
    NOT_FOUND,
    OWNER_FULL,
    Result,
    failed,
)
from quorate.core.machine.write_batch import Effects

AGENT_PREFIX: Final = "agent:"
LEASE_PREFIX: Final = "lease:"
OWNERS_AT: Final = AgentRecord._fields.index("owners")
_SKIP: Final = len(AGENT_PREFIX)


def agent_owner(name: str) -> str:
    return AGENT_PREFIX + name


def lease_owner(lease: int) -> str:
    return f"{LEASE_PREFIX}{lease}"


def answer(fx: Effects, record: AgentRecord) -> list[Any]:
    """Convert a record to nested lists, so that a stored result decodes to an equal value."""
    fx.carried_bytes = len(record.spec) + len(record.meta)
    row: list[Any] = list(record)
    row[OWNERS_AT] = list(record.owners)
    return row


class AgentOwners:
    """Adds and removes the owners of agents."""

    __slots__ = ("_attachments", "_fx", "_rows")

    def __init__(self, fx: Effects, attachments: Attachments, rows: AgentRows) -> None:
        self._fx = fx
        self._attachments = attachments
        self._rows = rows

    def own(self, command: list[Any]) -> Result:
        """[revision, record]"""
        _, _, name, owner, on = command
        record = self._rows.get(name)
        if record is None:
            return NOT_FOUND
        if on == (owner in record.owners):
            return [self._fx.revision, answer(self._fx, record)]
        if on:
            changed = self.add(record, (owner,))
            if not isinstance(changed, AgentRecord):
                return changed
        else:
            left = tuple(other for other in record.owners if other != owner)
            changed = record._replace(owners=left, revision=self._fx.next_revision())
            self.untie(owner, name.encode())
            self._rows.put(changed, "updated")
        return [self._fx.revision, answer(self._fx, changed)]

    def add(self, record: AgentRecord, owners: Iterable[str]) -> AgentRecord | Result:
        """Add the new owners at one revision, and return the current record or the failure."""
        new = [owner for owner in owners if owner not in record.owners]
        if not new:
            return record
        if len(record.owners) + len(new) > AGENT_OWNERS_MAX:
            return OWNER_FULL
        refused = self.refusal(new)
        if refused is not None:
            return refused
        revision = self._fx.next_revision()
        for owner in new:
            self.tie(owner, record.name.encode(), record.life)
        changed = record._replace(owners=(*record.owners, *new), revision=revision)
        self._rows.put(changed, "updated")
        return changed

    def refusal(self, owners: Iterable[str]) -> Result | None:
        """Return the failure if any of these owners cannot own one more agent."""
        for owner in owners:
            room = self._room(owner)
            if room is None:
                return failed("owner_dead", owner)
            if room < 1:
                return AGENT_FULL if owner.startswith(AGENT_PREFIX) else LEASE_FULL
        return None

    def _room(self, owner: str) -> int | None:
        """Return how many more agents the owner can own, or None if it does not exist."""
        if not owner.startswith(AGENT_PREFIX):
            return self._attachments.room(int(owner[_SKIP:]))
        life = self._rows.life_of(owner[_SKIP:])
        return self._rows.room(life) if life else None

    def is_alive(self, owner: str) -> bool:
        return self._room(owner) is not None

    def takes(self, owner: str) -> bool:
        """Return whether the owner exists and can own one more agent."""
        return (self._room(owner) or 0) > 0

    def tie(self, owner: str, name: bytes, life: int) -> None:
        if owner.startswith(AGENT_PREFIX):
            self._rows.add(self._rows.life_of(owner[_SKIP:]), CHILD, name, number(life))
        else:
            self._attachments.attach(int(owner[_SKIP:]), attached.AGENT_OWNER, name)

    def untie(self, owner: str, name: bytes) -> None:
        """Remove the owner's row for the agent, if the owner still exists."""
        if not owner.startswith(AGENT_PREFIX):
            self._attachments.detach(int(owner[_SKIP:]), attached.AGENT_OWNER, name)
            return
        life = self._rows.life_of(owner[_SKIP:])
        if life:
            self._rows.remove(life, CHILD, name)

    def owned_by(self, owner: str, after: str, limit: int) -> list[str]:
        """Return the names of the owner's agents after `after`, in order."""
        low = after.encode()
        if not owner.startswith(AGENT_PREFIX):
            lease = int(owner[_SKIP:])
            found = self._attachments.attached_of(lease, attached.AGENT_OWNER, low, limit)
            return [name.decode() for name in found]
        life = self._rows.life_of(owner[_SKIP:])
        if not life:
            return []
        return [name.decode() for name, _ in self._rows.rows(life, CHILD, low, limit)]
