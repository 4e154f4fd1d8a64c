"""Starts agents, places them on hosts and updates their records.

Invariants:

- An agent exists exactly while it has a record. Its `life` (incarnation) is the revision of its
  start.
- Its epoch is the revision of its last start, placement or unplacement, so it only grows, even
  across incarnations.
- An agent can be taken from its host only after the host's lease has ended. The lease must be older
  than the binding, so a later lease with the same ID does not protect it.
"""

from dataclasses import dataclass
from typing import Any

from quorate.core.machine.agents.agent_rows import CHILD, LINK, AgentRows
from quorate.core.machine.agents.ownership import (
    AGENT_PREFIX,
    AgentDeaths,
    AgentOwners,
    agent_owner,
    answer,
)
from quorate.core.machine.lease_attachments import Attachments
from quorate.core.machine.limits import AGENT_ROWS_MAX
from quorate.core.machine.records import AgentRecord
from quorate.core.machine.results import LEASE_EXPIRED, NOT_FOUND, Result, failed
from quorate.core.machine.write_batch import WriteBatch


@dataclass(eq=False, repr=False, slots=True)
class AgentBindings:
    """Applies the start, bind and update commands."""

    _fx: WriteBatch
    _attachments: Attachments
    _rows: AgentRows
    _owners: AgentOwners
    _deaths: AgentDeaths

    def start(self, command: list[Any]) -> Result:
        """Return `[revision, "started" | "existing" | "replaced", record]`.

        The failures are name_taken with the record, lease_expired and owner_dead.
        """
        _, _, name, kind, spec, meta, host, lease, status, owners, orphan, policy = command
        fx = self._fx
        present = self._rows.get(name)
        if present is not None and policy != "replace":
            if policy == "fail":
                return failed("name_taken", answer(fx, present))
            updated = self._owners.add(present, owners)
            if not isinstance(updated, AgentRecord):
                return updated
            return [fx.revision, "existing", answer(fx, updated)]
        if lease and self._attachments.lease(lease) is None:
            return LEASE_EXPIRED
        if owners:
            refused = self._owners.refusal(owners)
            if refused is None and present is not None:
                refused = self._dies_with(present, owners)
            if refused is not None:
                return refused
        revision = fx.next_revision()
        if present is not None:
            self._deaths.end(present, "replaced")
        record = AgentRecord(
            *(name, revision, revision, host, lease, status, kind, spec, meta, tuple(owners)),
            *(orphan, 0, revision, status == "placed"),
        )
        self._rows.create(record)
        for owner in owners:
            self._owners.tie(owner, name.encode(), revision)
        outcome = "started" if present is None else "replaced"
        return [revision, outcome, answer(fx, record)]

    def bind(self, command: list[Any]) -> Result:
        """Return `[revision, record]`. A failed agent stays failed until it is updated or unplaced.

        The failures are not_found, lease_expired, and stale_epoch or still_held with the record.
        """
        _, _, name, epoch, host, lease, mode = command
        fx = self._fx
        present = self._rows.get(name)
        if present is None:
            return NOT_FOUND
        if present.epoch != epoch:
            return failed("stale_epoch", answer(fx, present))
        if mode == "take" and self.is_held(present):
            return failed("still_held", answer(fx, present))
        if lease and self._attachments.lease(lease) is None:
            return LEASE_EXPIRED
        revision = fx.next_revision()
        status = present.status if lease else "unplaced"
        if lease and status != "failed":
            status = "placed" if present.begun else "starting"
        bound = present._replace(
            epoch=revision, host=host, lease=lease, status=status, revision=revision
        )
        self._rows.place(name.encode(), present.lease, lease)
        self._rows.put(bound, "moved")
        if mode == "take" and present.lease:
            fx.agent_taken = (*fx.agent_taken, name)
        return [revision, answer(fx, bound)]

    def is_held(self, record: AgentRecord) -> bool:
        """Whether the host of this binding may be running the agent."""
        return record.lease != 0 and self._attachments.granted_before(record.lease, record.epoch)

    def update(self, command: list[Any]) -> Result:
        """Return `[revision, record]`, or not_found, stale_epoch with the record, or not_placed."""
        _, _, name, epoch, meta, status = command
        fx = self._fx
        present = self._rows.get(name)
        if present is None:
            return NOT_FOUND
        if epoch and present.epoch != epoch:
            return failed("stale_epoch", answer(fx, present))
        changed = present
        if meta is not None:
            changed = changed._replace(meta=meta)
        if status == "failed":
            changed = changed._replace(status=status)
        elif status is not None:
            if not present.lease:
                return failed("not_placed")
            changed = placed(changed)
        if changed == present:
            return [fx.revision, answer(fx, present)]
        changed = changed._replace(revision=fx.next_revision())
        self._rows.put(changed, "updated")
        return [changed.revision, answer(fx, changed)]

    def _dies_with(self, present: AgentRecord, owners: list[str]) -> Result | None:
        """Return owner_dead if replacing this agent would stop one of the new owners.

        The stop cascades through links, and through owned agents unless they continue as orphans.
        """
        agent_owners = {owner for owner in owners if owner.startswith(AGENT_PREFIX)}
        if not agent_owners:
            return None
        lives, seen = [present.life], {present.life}
        doomed = agent_owner(present.name)
        if doomed in agent_owners:
            return failed("owner_dead", doomed)
        for life in lives:  # the list grows during the loop
            for tag in (CHILD, LINK):
                for key, _ in self._rows.rows(life, tag, b"", None):
                    name = key.decode()
                    record = self._rows.get(name)
                    if record is None or record.life in seen:
                        continue
                    if tag == CHILD and record.orphan == "continue":
                        continue
                    if agent_owner(name) in agent_owners:
                        return failed("owner_dead", agent_owner(name))
                    seen.add(record.life)
                    lives.append(record.life)
            if len(lives) > AGENT_ROWS_MAX:
                return failed("owner_dead", min(agent_owners))  # too many to check, so reject
        return None


def placed(record: AgentRecord) -> AgentRecord:
    """Return the record after a successful start, or after a failed agent is retried."""
    if record.status == "failed" and not record.begun:
        return record._replace(status="starting")
    return record._replace(status="placed", begun=True)
