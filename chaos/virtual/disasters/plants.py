"""Injected bugs in backup, recovery and the handling of rolled back disks."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from quorate.chaos.virtual import backups
from quorate.chaos.virtual.plant import Change, Plant
from quorate.consistency.replica.identity import Identity
from quorate.core.raft.entries import pack_configuration
from quorate.core.raft.members import Configuration
from quorate.hosts.backup import recovering, revisions
from quorate.hosts.backup.desk import BackupDesk
from quorate.hosts.backup.info import Recovery

become: Any = vars(Identity)["_become"]


def keeps_the_old_log(survivor: recovering.Survivor, *more: Any) -> None:
    """The new group continues the old log, so a host that joins reads the old group ID from it."""
    journal = survivor.journal
    reset_to = journal.reset_to

    def append(index: int, term: int, configuration: Configuration, generation: str) -> None:
        journal.add(pack_configuration(configuration), index, term)
        reset_to(index, term, configuration, generation)  # a log that agrees with it is kept

    journal.reset_to = append
    recovering.go_alone(survivor, *more)


def drops_the_tail(survivor: recovering.Survivor) -> Recovery:
    """A recovery keeps only the entries that the survivor knows to be committed."""
    plan = recovering.plan_for(survivor)
    return replace(plan, last_index=plan.committed_index)


def next_revision(known: int, *_: Any) -> int:
    """The new group continues at the last revision that it knows of."""
    return known + 1


def keeps_its_actor(identity: Identity, actor: int) -> None:
    """A data folder numbers its updates as one actor for ever."""
    if not identity.actor:
        become(identity, actor)


async def copies_at_once(*_: Any) -> None:
    """A host is copied for a backup without waiting for the updates of the others."""


def _plant(name: str, change: Change, disaster: str, **world: Any) -> Plant:
    return Plant(name, "disasters", (change,), {"disasters": (disaster,), "history": (), **world})


PLANTS = (
    _plant(
        "old-group-id-after-recovery",
        (backups, "go_alone", keeps_the_old_log),
        "recover",
        history=("member change",),
    ),
    _plant("recovery-drops-log-tail", (backups, "plan_for", drops_the_tail), "recover"),
    _plant("revision-not-raised", (revisions, "first_revision", next_revision), "restore"),
    _plant(
        "backup-without-catch-up",
        (BackupDesk, "_catch_up", copies_at_once),
        "restore",
        kinds=("slow",),
        per_s=3.0,
    ),
    _plant(
        "actor-reused-after-rollback",
        (Identity, "_become", keeps_its_actor),
        "rollback of stores",
    ),
)
