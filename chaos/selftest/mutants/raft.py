"""Injected bugs in Raft, its journal and its clients, modelled on bugs that such systems have had.

Codes such as S1 are names for `--plant`.
"""

import operator
import shutil
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.mutants.mutant import (
    LOST_WRITE,
    STALE,
    always,
    do_nothing,
    live_only,
    mutant,
)
from quorate.core.group import submitter
from quorate.core.group.pending import Batch, Ended
from quorate.core.group.proposer import Proposer
from quorate.core.raft import compaction, driver, node
from quorate.core.raft.driver import OnReadPoint, RaftDriver
from quorate.core.raft.elections import Elections
from quorate.core.raft.entries import WireEntry
from quorate.core.raft.follower import Follower
from quorate.core.raft.journal import Journal
from quorate.core.raft.leader import Leadership
from quorate.core.raft.members import Configuration
from quorate.core.raft.membership import Membership
from quorate.core.raft.messages import Message
from quorate.core.raft.node import RaftNode
from quorate.core.raft.node_state import LEADER
from quorate.core.raft.progress import Mode, Progress, committed_by
from quorate.core.raft.snapshot_transfer import SnapshotReceiver, SnapshotSender
from quorate.core.raft.state import Snapshot
from quorate.core.storage.folder import make_folder
from quorate.hosts.node.datadir import folder
from quorate.hosts.node.disk_space import reserve
from quorate.hosts.node.runtime import runtime

FILLING = {"kinds": ("fill_disks",)}
LATE_S = 0.5
"""How late the bugs that acknowledge early write. A kill does not lose unsynced writes on a real
disk, so they behave like a host that syncs twice a second.
"""


# --- elections, replication and reads -------------------------------------------------------------


class SnapshotMessageCommits(RaftDriver):
    """S1: any snapshot message advances the commit index, without comparing the follower's log."""

    def on_message(self, peer: str, message: Message) -> None:
        super().on_message(peer, message)
        node = self.node
        if message.get("type") == "snapshot" and node.leader == peer and message["snapshot"]:
            described = Snapshot.from_wire(message["snapshot"])
            index = min(described.index, node.journal.last_index)
            if index > node.commit_index:
                node.commit_index = index
                node.journal.setRaftCommitIndex(index)


class TruncatingFollower(Follower):
    """S2: everything after the previous entry is deleted, whether it conflicts or not."""

    def _merge(self, previous: int, entries: list[WireEntry]) -> int:
        journal = self._node.journal
        if journal.base_index <= previous < journal.last_index:
            keep = max(previous, self._node.commit_index)
            journal.truncate_from(keep + 1)
            self.verified = min(self.verified, keep)
        return super()._merge(previous, entries)


class AcksWithoutTerm(Leadership):
    """S3: an acknowledgement given in an earlier term counts in this one."""

    def on_append_ack(self, peer: str, message: Message) -> None:
        if message["term"] < self._node.term:
            message = {**message, "term": self._node.term}
        super().on_append_ack(peer, message)


class ManyChangesAtOnce(Membership):
    """S4: the guard against a second membership change is dead code, and no change waits for the
    new voters to confirm it."""

    def _change_refusal(self) -> str | None:
        return None

    def _is_changing(self) -> bool:
        return False

    def _is_confirmed(self, request: Any, after: Configuration) -> bool:
        return True


class UnconfirmedReads(RaftDriver):
    """S11: a host that considers itself leader answers reads without confirming a quorum."""

    def read_index(self, done: OnReadPoint) -> None:
        if self.node.is_leader:
            done(self.node.applied_index, None)
        else:
            super().read_index(done)


class NoCheckQuorum(Leadership):
    """A leader does not step down when it loses its quorum."""

    def _check_quorum(self, now: float) -> None:
        return


class NoPreVote(Elections):
    """S11: a host starts a new term without waiting for pre-votes."""

    def _count_pre_votes(self) -> None:
        self._campaign()


class NoMembershipCheck(RaftNode):
    """S12: messages from non-members are accepted, and their votes count."""

    def receive(self, peer: str, message: Message) -> None:
        handler = self._handlers.get(message.get("type", ""))
        if handler is not None:
            handler(peer, message)

    def is_majority(self, voters: set[str]) -> bool:
        return len(voters) >= self.configuration.quorum


class HintIgnoringProgress(Progress):
    """S17: after a rejection the leader ignores the follower's hint, and never makes progress."""

    def on_rejected(self, rejected: int, hint: int) -> bool:
        if self.mode is Mode.SNAPSHOT:
            return False
        self.become_replicate()
        self.next = max(rejected, self.match) + 1
        return True


class LivelockedLeader(Leadership):
    """S17: see `HintIgnoringProgress`."""

    def _track(self, peer: str, now: float) -> None:
        super()._track(peer, now)
        known = self.progress[peer]
        self.progress[peer] = HintIgnoringProgress(
            next=known.next, heard_at=known.heard_at, connected=known.connected
        )


class UncheckedReceiver(SnapshotReceiver):
    """S10: a snapshot that cannot be loaded is logged and acknowledged."""

    def _prepared(
        self, snapshot: Snapshot, generation: str | None, error: Exception | None
    ) -> None:
        if error is None:
            super()._prepared(snapshot, generation, error)
            return
        self._receiving = self._preparing = None
        self._answer(snapshot, "installed", snapshot.size)


class UncheckedSnapshots(RaftDriver):
    """S10: see `UncheckedReceiver`."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.receiver = UncheckedReceiver(self.node, self.state, self._net.send, self._install)


class FloodingSender(SnapshotSender):
    """S16: while a snapshot is made, the leader sends waiting followers messages in a busy loop."""

    driver: RaftDriver

    def pump(self, now: float) -> None:
        super().pump(now)
        waiting = self._node.leadership.wants_snapshot()
        for peer in waiting:
            self._send(peer, {"type": "vote_reply", "term": self._node.term, "ok": False})
        if waiting:
            self.driver.wake()


class FloodingDriver(RaftDriver):
    """S16: see `FloodingSender`."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        net = self._net
        sender = FloodingSender(
            self.node, self.state, lambda peer, message: net.send(peer, message, bulk=True)
        )
        sender.driver = self
        self.sender = sender


class UnsyncedLeader(Leadership):
    """L1: the leader counts itself towards the quorum before its own disk write has finished."""

    def commit_by_majority(self) -> None:
        matches = [
            self._node.journal.last_index
            if voter == self._node.host_id
            else self.progress[voter].match
            for voter in self._node.configuration.voters
        ]
        self._commit_up_to(committed_by(matches))


class LocalReads(RaftDriver):
    """Every host answers reads from what it has applied."""

    def read_index(self, done: OnReadPoint) -> None:
        done(self.node.applied_index, None)


class CommitWithoutQuorum(Leadership):
    """The leader commits an entry once it is on its own disk."""

    def commit_by_majority(self) -> None:
        self._commit_up_to(self._node.journal.durable_last)


class DoubleVoting(Elections):
    """A host grants its vote to every candidate of a term."""

    def on_pre_vote(self, peer: str, message: Message) -> None:
        pre_votes = self._pre_votes
        super().on_pre_vote(peer, message)
        self._pre_votes = pre_votes  # if it withdrew, a term would rarely have two candidates

    def on_vote(self, peer: str, message: Message) -> None:
        again = message["term"] == self._node.term and self._node.role != LEADER
        if again and self._is_up_to_date(message):
            self._answer(peer, {"type": "vote_reply", "ok": True})
            return
        super().on_vote(peer, message)


# --- durability -----------------------------------------------------------------------------------


class LateJournal(Journal):
    """Reports entries as durable immediately, and writes them up to `LATE_S` later."""

    _written_at = 0.0

    def flush(self, done: Callable[[Exception | None], None]) -> bool:
        if self.flushing:
            return False
        notification = self.durable_seq < self.staged_seq
        self.durable_seq, self.durable_last = self.staged_seq, self.last_index
        now = time.monotonic()
        if now - self._written_at >= LATE_S:
            self._written_at = now
            return super().flush(done)
        if notification:
            done(None)
        return False

    def _flushed(self, done: Callable[[Exception | None], None], error: Exception | None) -> None:
        flight: Any = self._flight
        flight.seq, flight.last = max(flight.seq, self.durable_seq), self.durable_last
        super()._flushed(done, error)


def emptied(path: Path) -> None:
    """Erase the data folder when the host starts."""
    shutil.rmtree(path, ignore_errors=True)
    make_folder(path)


# --- clients --------------------------------------------------------------------------------------


class SilentProposer(Proposer):
    """S9: a request lost with its connection is never sent again, and its call never ends."""

    def resend_all(self) -> None:
        return

    def on_sweep(self, now: float) -> Ended:
        return []


class BlindlyRetryingProposer(Proposer):
    """S9: a retry is a new command: there are no sessions."""

    def take(self, now: float) -> tuple[list[Batch], Ended]:
        batches, late = super().take(now)
        for batch in batches:
            for pending in batch.members:
                if pending.sends > 1 and pending.command[0] != 1:
                    del self.inflight[pending.sequence]
                    pending.sequence += 1_000_000
                    self.inflight[pending.sequence] = pending
        return batches, late


QUIET = {"writes_per_s": 0.5, "burst_probability": 0.0}
"""A light load, so that an isolated leader's writes become separate entries."""


def with_driver(subclass: type[RaftDriver]) -> Change:
    """Return a patch that makes hosts use this Raft driver."""
    return (runtime, "RaftDriver", subclass)


def with_part(subclass: type) -> Change:
    """Return a patch that makes Raft nodes use this subclass of one of their parts."""
    return (node, subclass.__bases__[0].__name__, subclass)


CONFLICT = "conflicts with committed"
"""Part of the error with which a host stops when its committed log would be overwritten."""
TOGETHER: dict[str, Any] = {"election_min_s": 0.4, "election_max_s": 0.45}
"""Makes hosts start elections at nearly the same time."""
NO_STATE_FLUSH = (compaction, "FLUSH_INTERVAL_S", 3600.0)
"""A host whose saved state is ahead of its log would not start."""


_mutant = partial(mutant, "group")

MUTANTS = (
    _mutant(
        "S1",
        with_driver(SnapshotMessageCommits),
        world={"kinds": ("island", "compact"), "seconds": 15.0},
    ),
    _mutant("S2", with_part(TruncatingFollower)),
    _mutant(
        "S3",
        with_part(AcksWithoutTerm),
        world={"kinds": ("island",), "per_s": 0.4, "hosts": 5, "seconds": 30.0, "load": QUIET},
    ),
    _mutant("S4", with_part(ManyChangesAtOnce), world={"kinds": ("lonely_changes",)}),
    _mutant(
        "S10",
        with_driver(UncheckedSnapshots),
        world={"kinds": ("flip_a_bit", "isolate", "compact"), "all_kinds": True, "per_s": 3.0},
    ),
    # A command is never the group, so these classify none and all as adding data.
    _mutant("no-reserve", (reserve, "adds_data", operator.is_), world=FILLING),
    _mutant("deletes-need-space", (reserve, "adds_data", operator.is_not), world=FILLING),
    _mutant("S11", with_part(NoCheckQuorum), with_part(NoPreVote), with_driver(UnconfirmedReads)),
    _mutant(
        "S12",
        (driver, "RaftNode", NoMembershipCheck),
        world={"kinds": ("forge", "kill_leader"), "all_kinds": True},
    ),
    _mutant("S16", with_driver(FloodingDriver)),
    _mutant("S17", with_part(LivelockedLeader)),
    _mutant("L1", with_part(UnsyncedLeader), world={"kinds": ("slow_disk",)}),
    _mutant(
        "F1",
        # F1: a host with a member's ID counts as that member, even if it has lost its disk.
        (Configuration, "names", always),
        world={"kinds": ("wipe", "isolate_leader"), "all_kinds": True, "per_s": 2.0, "hosts": 3},
    ),
    _mutant(
        "S9",
        (submitter, "Proposer", SilentProposer),
        (submitter.Submitter, "on_deadline", do_nothing),
    ),
    _mutant("S9-retries", (submitter, "Proposer", BlindlyRetryingProposer)),
    live_only(
        "deposed-leader-reads",
        with_part(NoCheckQuorum),
        with_driver(UnconfirmedReads),
        bug="a leader answers reads without confirming a quorum, and never steps down",
        workload="register",
        nemesis="isolate-leader",
        finds=STALE,
    ),
    live_only(
        "reads-what-is-here",
        with_driver(LocalReads),
        bug="every host answers linearizable reads from what it has applied",
        workload="register",
        nemesis="slow",
        finds=STALE,
    ),
    live_only(
        "commits-alone",
        with_part(CommitWithoutQuorum),
        bug="the leader commits entries that are only on its own disk",
        workload="register",
        nemesis="isolate-leader",
        finds=(*LOST_WRITE, CONFLICT),
    ),
    live_only(
        "forgets-the-vote",
        with_part(DoubleVoting),
        bug="a host votes for two candidates in one term",
        workload="register",
        nemesis="slow+isolate-leader",
        finds=(*LOST_WRITE, "two leaders", "both lead"),
        settings=TOGETHER,
    ),
    live_only(
        "acknowledges-before-fsync",
        (folder, "Journal", LateJournal),
        NO_STATE_FLUSH,
        bug="the journal reports entries as durable up to half a second before they are",
        workload="register",
        nemesis="restart-all",
        finds=LOST_WRITE,
    ),
    live_only(
        "folder-dropped-at-start",
        (folder, "make_folder", emptied),
        bug="a host restarts with an empty data folder, and still votes",
        workload="register",
        nemesis="restart-all",
        finds=LOST_WRITE,
    ),
)
