"""The leader's rules: replication, commit, check-quorum and ReadIndex.

This replaces the base's sender, which cannot pipeline safely (S17), floods a follower while a
snapshot is being made (S16), commits on acknowledgements of any term (S3), and takes 30 s to notice
that it has lost its followers (S11).

Invariants:

- Entries are sent while the leader is still writing them (Ongaro's dissertation, section 10.2.1),
  but only once their term is on its disk. A leader killed in between may lack entries that it sent.
  It then rejoins in a later term, like any host with a short log.
- An entry of the current term is committed once it is on the disks of a majority of voters. The
  leader counts itself only after its own write.
- The leader steps down unless a majority answers in this term within `election_max_s`.
"""

# pyright: reportUnknownMemberType=false, reportUnknownArgumentType=false
from __future__ import annotations

from collections.abc import Callable

from quorate.core.errors import (
    QuorateError,
)
from quorate.core.raft.elections import ElectionRules
from quorate.core.raft.engine_base import LEADER
from quorate.core.raft.members import Configuration
from quorate.core.raft.outbox import Message
from quorate.core.raft.progress import Mode, Progress, committed_by
from quorate.core.raft.reads import ReadDone, ReadRounds

Done = Callable[[QuorateError | None], None]


def heartbeat_of(append: Message) -> Message:
    """Return a heartbeat with the term, commit index and read round of an append message.

    The heartbeat names no entry, so it may overtake earlier appends: no follower rejects it, and a
    follower commits only what those appends have verified.
    """
    return {**append, "prev": 0, "prev_term": 0, "entries": [], "notice": False}


class LeaderRules(ElectionRules):
    """The rules that apply only to a leader."""

    term_start = 0
    """The index of the no-op entry that began this leader's term."""
    heartbeat_due_at = 0.0
    """When the next heartbeat to any follower is due."""
    notice_due_at: float | None = None
    """When a follower must be told of a commit, if no other message has carried it by then."""
    _commit_moved_at = 0.0
    lead_again_at = 0.0
    """When the leader next checks its followers and the membership."""
    snapshot_due = False
    """Some follower needs a snapshot, or is being sent one."""
    _recovered_at = 0

    def __init__(self, **options: object) -> None:
        self.progress: dict[str, Progress] = {}
        self.reads = ReadRounds()
        super().__init__(**options)

    # --- gaining and losing leadership ------------------------------------------------------------

    def _SyncObj__onBecomeLeader(self) -> None:
        super()._SyncObj__onBecomeLeader()  # pyright: ignore[reportAttributeAccessIssue]
        self.term_start = self.journal.last_index
        self._recovered_at = self._find_recovery()
        now = self._clock.monotonic()
        self.progress = {}
        for peer in self._peers():
            self._watch(peer, now)

    def _SyncObj__sendAppendEntries(self) -> None:
        """Replaced: the base sends during its transitions, but here only the driver's turn
        sends.
        """

    def _find_recovery(self) -> int:
        """Return the index at which an earlier release's `recover` changed the group ID, or 0."""
        at = self.configuration_index
        while at:
            before_at, before = self.journal.configuration_at(at - 1)
            if before.group not in ("", self.configuration.group):
                return at
            at = before_at
        return 0

    @property
    def snapshot_floor(self) -> int:
        """The last entry that followers get only through a snapshot.

        A follower that replayed the entries of a former group would adopt that group's ID.
        """
        return max(self.journal.base_index, self._recovered_at)

    def _peers(self) -> list[str]:
        return [member.id for member in self.configuration.members if member.id != self.host_id]

    def _watch(self, peer: str, now: float) -> None:
        progress = Progress(next=max(self.term_start, self.journal.last_index), heard_at=now)
        progress.connected = self.connected(peer)
        self.progress[peer] = progress

    def _lost_leadership(self) -> None:
        self.progress = {}
        self.notice_due_at = None
        for done in self.reads.abandon():
            done(None)
        self._refuse_waiting()

    def _adopt(self, index: int, configuration: Configuration) -> None:
        """Adopt a configuration. A re-added host has an empty log, so its progress is reset."""
        before = self.configuration
        super()._adopt(index, configuration)
        if self.role != LEADER:
            return
        now = self._clock.monotonic()
        for peer in self._peers():
            if peer not in self.progress or peer not in before:
                self._watch(peer, now)
        for peer, progress in self.progress.items():
            progress.counts = self._names(peer, progress.folder)

    def _names(self, peer: str, folder: str | None) -> bool:
        """Return whether `folder` is the peer's configured one. An unknown folder (None) counts."""
        return folder is None or self.configuration.names(peer, folder)

    def follower(self, peer: str, folder: str) -> Progress | None:
        """Return the progress of `peer`, which answered from `folder`, or None if it is not
        tracked.

        A change of folder resets the progress, because the new folder has none of the old one's
        entries.
        """
        progress = self.progress.get(peer)
        if progress is None or progress.folder == folder:
            return progress
        now = self._clock.monotonic()
        if progress.folder is not None:
            self._watch(peer, now)
            progress = self.progress[peer]
        progress.folder, progress.counts = folder, self._names(peer, folder)
        progress.since, progress.due = now, self.journal.last_index
        return progress

    def on_peer(self, peer: str, *, up: bool) -> None:
        super().on_peer(peer, up=up)
        if peer in self.progress:
            self.progress[peer].on_link(up)

    # --- sending ----------------------------------------------------------------------------------

    def replicate(self, now: float) -> None:
        """Send each follower what it needs: entries, a commit index, a read round or a
        heartbeat.
        """
        if self.role != LEADER:
            return
        self.notice_due_at = None
        self.snapshot_due = False
        if self.reads.gathering and self.commit_index >= self.term_start:
            self.reads.start_round(self.commit_index)
            self._confirm_reads()
        heartbeat_s = self.settings.heartbeat_s
        self.heartbeat_due_at = now + heartbeat_s
        for peer, progress in self.progress.items():
            if progress.connected:
                self._replicate_to(peer, progress, now)
                self.heartbeat_due_at = min(self.heartbeat_due_at, progress.sent_at + heartbeat_s)

    def _replicate_to(self, peer: str, progress: Progress, now: float) -> None:
        settings, last, floor = self.settings, self.journal.last_index, self.snapshot_floor
        if progress.mode is Mode.SNAPSHOT or progress.next <= floor:
            self.snapshot_due = True
        sent = False
        while progress.next <= last and progress.may_send(
            now,
            settings.probe_retry_s,
            settings.in_flight_messages_max,
            settings.in_flight_bytes_max,
        ):
            if self.snapshot_due and progress.next <= floor:
                break
            entries = self.journal.entries(progress.next, last, settings.append_bytes_max)
            self._send_append(
                peer, progress, [[index, term, command] for command, index, term in entries], now
            )
            progress.sent(entries[-1][1], sum(len(entry[0]) for entry in entries), now)
            sent = True
        if sent:
            return
        due = now >= progress.sent_at + settings.heartbeat_s
        asks = (
            self.reads.waiting
            and progress.read_acked < self.reads.round
            and progress.read_sent < self.reads.round
            and peer in self.configuration.voters
        )
        if due or asks:
            self._send_append(peer, progress, [], now)
            progress.sent(progress.next - 1, 0, now)
        elif progress.commit_sent < self.commit_index and progress.mode is Mode.REPLICATE:
            waited_for = progress.commit_sent < progress.awaited_index <= self.commit_index
            notice_due_at = self._commit_moved_at + self.settings.commit_notice_s
            if waited_for or now >= notice_due_at:
                self._send_append(peer, progress, [], now, notice=True)
            else:
                self.notice_due_at = notice_due_at

    def _send_append(
        self,
        peer: str,
        progress: Progress,
        entries: list[list[object]],
        now: float,
        *,
        notice: bool = False,
    ) -> None:
        previous = progress.next - 1
        previous_term = self.journal.term_at(previous)
        if previous_term is None:
            previous, previous_term = 0, 0
        progress.commit_sent = self.commit_index
        progress.read_sent = self.reads.round
        message: Message = {
            "type": "append",
            "term": self.term,
            "prev": previous,
            "prev_term": previous_term,
            "entries": entries,
            "commit": self.commit_index,
            "read": self.reads.round,
            "notice": notice,
            "group": self.configuration.group,
        }
        if progress.mode is Mode.PROBE and 0 < previous == progress.match and progress.folder:
            message["had"] = progress.folder  # this folder acknowledged the entry, so must have it
        self._send(peer, message)

    def wants_snapshot(self) -> list[str]:
        """Return the followers that need a snapshot and are not receiving one yet."""
        if self.role != LEADER:
            return []
        base = self.snapshot_floor
        return [
            peer
            for peer, progress in self.progress.items()
            if progress.connected and progress.mode is not Mode.SNAPSHOT and progress.next <= base
        ]

    def is_awaited(self, peer: str, index: int) -> None:
        """Record that a caller on `peer` is waiting for that host to apply `index`."""
        progress = self.progress.get(peer)
        if progress is not None:
            progress.awaited_index = max(progress.awaited_index, index)

    # --- acknowledgements -------------------------------------------------------------------------

    def _on_append_ack(self, peer: str, message: Message) -> None:
        if message["term"] > self.term:
            self._step_down(message["term"])
            return
        if message["term"] < self.term or self.role != LEADER:
            return
        progress = self.follower(peer, message.get("folder", ""))
        if progress is None:
            return
        now = self._clock.monotonic()
        progress.heard_at = now
        if message["read"] > progress.read_acked:
            progress.read_acked = message["read"]
            self.reads.answers += 1
        if message["ok"]:
            self._on_agreement(progress, message["match"], message["verified"])
        elif message.get("lost") and message["rejected"] == progress.match:
            progress.on_lost(message["hint"])
        else:
            progress.on_rejected(message["rejected"], message["hint"])
        if self.reads.may_have_answers(self.configuration.quorum - 1):
            self._confirm_reads()
        self._heard_from(peer, now)

    def _on_agreement(self, progress: Progress, match: int, verified: int) -> None:
        if progress.mode is Mode.PROBE and verified > 0:
            progress.next = max(verified, match) + 1
            progress.become_replicate()
        notification = progress.mode is not Mode.SNAPSHOT and progress.on_match(match)
        if notification and match > self.commit_index:
            self._commit_by_majority()

    def _commit_by_majority(self) -> None:
        """Commit what a majority of voters has on disk, up to an entry of this term (Raft
        5.4.2).
        """
        own = self.journal.durable_last
        matches = [
            own if voter == self.host_id else self.progress[voter].held
            for voter in self.configuration.voters
        ]
        self._commit_up_to(committed_by(matches))

    def _commit_up_to(self, index: int) -> None:
        if index > self.commit_index and self.journal.term_at(index) == self.term:
            self.commit_index = index
            self._commit_moved_at = self._clock.monotonic()
            self.journal.setRaftCommitIndex(index)
            if self.journal.doubt:
                self._end_doubt()
            self._committed()

    def on_durable(self) -> None:
        super().on_durable()
        if self.role == LEADER:
            self._commit_by_majority()

    def _confirm_reads(self) -> None:
        rounds = [
            self.reads.round if voter == self.host_id else self.progress[voter].read_confirmed
            for voter in self.configuration.voters
        ]
        for index, reads in self.reads.confirm(committed_by(rounds)):
            for done in reads:
                done(index)

    def ask_read_point(self, done: ReadDone) -> None:
        """Call `done(index)` once a majority confirms this leader, or `done(None)` if it does not
        lead.
        """
        if self.role != LEADER:
            done(None)
        else:
            self.reads.ask(done)

    # --- check-quorum -----------------------------------------------------------------------------

    def _check_quorum(self, now: float) -> None:
        """Step down if a majority has not answered within `election_max_s`. The base waits 30 s."""
        bound = now - self.settings.election_max_s
        heard = {
            peer for peer, known in self.progress.items() if known.counts and known.heard_at > bound
        }
        if not self._is_majority(heard | {self.host_id}) and self.configuration.voters != (
            self.host_id,
        ):
            self._step_down(self.term)

    def silent_voters(self) -> set[str]:
        """Return the voters that have not answered this leader for `election_min_s`."""
        bound = self._clock.monotonic() - self.settings.election_min_s
        silent = {peer for peer, progress in self.progress.items() if progress.heard_at < bound}
        return silent.intersection(self.configuration.voters)

    # --- the leader's part of a turn --------------------------------------------------------------

    def _lead(self, now: float) -> None:
        """Do the leader's periodic checks, which need not run on every turn."""
        if self.storage_full:
            self._step_down(self.term)
            return
        away_s = now - self.lead_again_at
        if away_s > self.settings.election_min_s:  # do not count this host's stall as silence
            for progress in self.progress.values():
                progress.heard_at = min(now, progress.heard_at + away_s)
        self.lead_again_at = now + self.settings.heartbeat_s / 4
        self._check_quorum(now)
        if self.reads.waiting:  # a configuration with fewer voters may confirm by itself
            self._confirm_reads()

    def _committed(self) -> None:
        """A hook for subclasses, called when the commit index advances."""

    def _heard_from(self, peer: str, now: float) -> None:
        """A hook for subclasses, called when a follower answers."""
