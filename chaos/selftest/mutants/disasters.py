"""Injected bugs in backup, recovery and the handling of rolled back disks."""

from dataclasses import replace
from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.mutants.mutant import Mutant, do_nothing
from quorate.chaos.virtual import backups
from quorate.consistency.replica.identity import ActorSelector
from quorate.core.raft.entries import pack_configuration
from quorate.core.raft.leader import Leadership
from quorate.core.raft.members import Configuration
from quorate.hosts.node.backup import recover, revisions
from quorate.hosts.node.backup.create import BackupJob
from quorate.hosts.node.backup.info import Recovery


def keeps_the_old_log(survivor: recover.Survivor, *more: Any) -> None:
    """The new group continues the old log, so a host that joins reads the old group ID from it."""
    journal = survivor.journal
    reset_to = journal.reset_to

    def append(index: int, term: int, configuration: Configuration, generation: str) -> None:
        journal.add(pack_configuration(configuration), index, term)
        reset_to(index, term, configuration, generation)  # a log that agrees with it is kept

    journal.reset_to = append
    recover.go_alone(survivor, *more)


def finds_no_recovery(_: Leadership) -> int:
    """See `keeps_the_old_log`."""
    return 0


def drops_the_tail(survivor: recover.Survivor) -> Recovery:
    """A recovery keeps the survivor's saved state, but not the log entries after it."""
    plan, last = recover.plan_for(survivor), survivor.applied_index
    return replace(plan, committed_index=last, last_index=last)


def next_revision(known: int, *_: Any) -> int:
    """The new group continues at the last revision that it knows of."""
    return known + 1


def no_counts(_: BackupJob) -> dict[str, int]:
    """A backup asks for the keys of every store as if it had three replicas."""
    return {}


def resumes_at_once(actor_selector: Any, head: int, logged: int) -> None:
    """A restarted host continues as its previous actor, whatever its peers have of that actor."""
    actor_selector.writer.begin(actor_selector.identity.actor, head, logged)


def _mutant(name: str, disaster: str, *changes: Change, **world: Any) -> Mutant:
    return Mutant(name, "disasters", changes, {"disasters": (disaster,), "history": (), **world})


MUTANTS = (
    _mutant(
        "old-group-id-after-recovery",
        "recover",
        (backups, "go_alone", keeps_the_old_log),
        (Leadership, "_find_recovery", finds_no_recovery),
        history=("member change",),
    ),
    _mutant("recovery-drops-log-tail", "recover", (backups, "plan_for", drops_the_tail)),
    _mutant("revision-not-raised", "restore", (revisions, "first_revision", next_revision)),
    _mutant(
        "backup-assumes-three-replicas", "restore", (BackupJob, "_replicas", no_counts), hosts=5
    ),
    _mutant(
        "actor-reused-after-rollback",
        "rollback of stores",
        (ActorSelector, "begin", resumes_at_once),
        (ActorSelector, "on_hello", do_nothing),
    ),
)
