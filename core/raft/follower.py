"""The follower's side of AppendEntries (Raft paper, figure 2), which replaces the base's entirely.

The base truncates without a conflict (S2), commits unverified entries (S1), acknowledges without a
term (S3), and makes the leader resend pipelined batches endlessly (S17).

Invariants:

- The log is truncated only where an entry of another term has the same index.
- The commit index never passes the last entry verified by the current leader's messages.
- An acknowledgement carries the term, and covers only entries that are both verified and on disk.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.core.raft.entries import WireEntry
from quorate.core.raft.messages import Message
from quorate.core.raft.node_state import FOLLOWER, LEADER, EngineBase

LEARNER_ACK_SHARE = 0.25
"""A learner acknowledges entries when they fill this much of the leader's send window."""
_PROBED: tuple[int, float] = (0, 1.0)
"""In `_unacked`: the leader sends nothing more until it has an answer."""


class FollowerRules(EngineBase):
    """What a follower does with the leader's messages."""

    verified = 0
    """The last index known to match the current leader's log, or 0 if none is known in this
    term.
    """
    leader_commit = 0
    """The highest commit index that a leader has reported, which may be beyond this log."""
    stall_noticed_at = -1e9
    """When the leader's heartbeat thread last reported that its event loop is stalled."""
    has_waiters: Callable[[], bool] = staticmethod(lambda: False)
    """Whether anything on this host waits for the writes of other hosts, as a watch does."""
    _acked = 0
    _acked_at = -1e9
    _acked_waits = False
    _doubt_until = 0
    _doubt_term = 0
    _read_round = 0

    def __init__(self, **options: Any) -> None:
        self._pre_votes: set[str] = set()
        self._unacked = [_PROBED]
        """On a learner: each unacknowledged append's last index and share of the send window."""
        self.peers_in_doubt: set[str] = set()
        """Voters that reported a possibly outdated folder since the last leader was known."""
        super().__init__(**options)

    # --- following --------------------------------------------------------------------------------

    def _step_down(self, term: int) -> None:
        """Become a follower without a leader in `term`, which is at least the current term."""
        was_leader = self.role == LEADER
        if term > self.term:
            self._set_term(term, None)
        self._set_role(FOLLOWER)
        self.leader = None
        self._forget_leader()
        self.election_deadline = self._clock.monotonic() + self._election_timeout()
        if was_leader:
            self._lost_leadership()

    def _lost_leadership(self) -> None:
        """A hook that clears the leader's state. See `leader.py`."""

    def _forget_leader(self) -> None:
        self.verified = 0
        self._acked, self._unacked = 0, [_PROBED]
        self._read_round = 0

    def _follow(self, leader: str, term: int) -> None:
        """Accept `leader` for `term`, after receiving a message that only a leader sends."""
        if term > self.term or self.role != FOLLOWER:
            if term == self.term and self.role == LEADER:
                raise self._broken(
                    f"{leader} and this host both lead term {term}: two leaders in one term"
                )
            self._step_down(term)
        if self.leader != leader:
            if self.leader is not None:
                raise self._broken(f"{leader} and {self.leader} both lead term {term}")
            self._forget_leader()
            self.leader = leader
        self.peers_in_doubt.clear()
        self._pre_votes.clear()  # a late reply must not depose the new leader
        self.heard_at = self._clock.monotonic()
        if leader in self.connected_peers:  # otherwise this may be a dead leader's last message
            self.election_deadline = self.heard_at + self._election_timeout()

    def on_standing(self, leader: str, term: int) -> None:
        """Reset the election timer, because the leader is alive but its event loop is stalled.

        Unlike a heartbeat, this notice has no other effect.
        """
        if self.role == FOLLOWER and self.leader == leader and self.term == term:
            self.heard_at = self.stall_noticed_at = self._clock.monotonic()
            self.election_deadline = self.heard_at + self._election_timeout()

    # --- AppendEntries ----------------------------------------------------------------------------

    def _on_append(self, peer: str, message: Message) -> None:
        if message["term"] < self.term:
            self._send_ack(peer, ok=False)
            return
        self._follow(peer, message["term"])
        journal, previous, entries = self.journal, message["prev"], message["entries"]
        self._read_round = max(self._read_round, message["read"])
        self.leader_commit = max(self.leader_commit, message["commit"])
        # A compacted entry was committed, so it always matches.
        if previous >= journal.base_index and journal.term_at(previous) != message["prev_term"]:
            self._reject(peer, previous, lost=self._has_lost(peer, message))
            return
        last = self._merge(previous, entries)
        self.verified = max(self.verified, last)
        commit = min(message["commit"], self.verified)  # never an unverified entry (S1)
        if commit > self.commit_index:
            self.commit_index = commit
            journal.setRaftCommitIndex(commit)
        if journal.doubt:
            self._check_for_doubt_to_end(message["commit"])
        if entries and self.host_id in self._learners:
            self._use_window(message, last)
        # New entries are acknowledged after their flush, unless the disk is slow.
        is_overdue = self.heard_at - self._acked_at >= self.settings.heartbeat_s
        if not message["notice"] and (not entries or journal.durable_last >= last or is_overdue):
            self._send_ack(peer, ok=True)

    # --- a data folder that has lost writes -------------------------------------------------------

    def _has_lost(self, peer: str, message: Message) -> bool:
        """Return whether this data folder lacks an entry that it acknowledged to `peer`.

        That happens if an older copy was restored or the disk lost its last writes. The folder is
        then in doubt, and has no vote until it has caught up.
        """
        if not self.journal.folder_id or message.get("had") != self.journal.folder_id:
            return False
        self._doubt(
            f"entry {message['prev']} was acknowledged from this data folder, which now ends at "
            f"{self.journal.last_index}: an older copy was put back, or the disk lost its last "
            "writes"
        )
        self._doubt_until = max(self._doubt_until, message["prev"])
        return True

    def _doubt(self, why: str) -> None:
        if not self.journal.doubt:
            self.on_notice(f"{why}; this host has no vote until it has caught up")
        self.journal.set_doubt(why)

    def _check_for_doubt_to_end(self, leader_commit: int) -> None:
        """End the doubt once this host has caught up.

        Once the current leader has committed an entry of its own term, its commit index covers
        everything that was ever acknowledged. This host must have all of that on disk.
        """
        if self._doubt_term != self.term:
            self._doubt_term, self._doubt_until = self.term, max(self._doubt_until, leader_commit)
        held = min(self.verified, self.journal.durable_last)
        commit_is_fresh = self.journal.term_at(self.commit_index) == self.term
        if commit_is_fresh and held >= self._doubt_until:
            self._end_doubt()

    def _end_doubt(self) -> None:
        self.journal.set_doubt("")
        self._doubt_until = 0
        self.on_notice("this host has caught up, and votes again")

    # --- the log ----------------------------------------------------------------------------------

    def _merge(self, previous: int, entries: list[WireEntry]) -> int:
        """Add `entries` to the log, and return the last index known to match the leader's."""
        journal = self.journal
        for index, term, command in entries:
            if index <= journal.last_index:
                if index <= journal.base_index or journal.term_at(index) == term:
                    continue
                self._truncate_from(index)
            if (configuration := journal.add(command, index, term)) is not None:
                self._adopt(index, configuration)
        return previous + len(entries)

    def _truncate_from(self, index: int) -> None:
        """Truncate a conflicting tail, and revert any configurations in it."""
        if index <= self.commit_index:
            raise self._broken(f"the leader's log conflicts with committed entry {index}")
        self.journal.truncate_from(index)
        at, configuration = self.journal.configuration_at(index - 1)
        if at != self.configuration_index:
            self._adopt(at, configuration)

    # --- acknowledgements -------------------------------------------------------------------------

    def on_durable(self) -> None:
        """Acknowledge newly durable entries to the leader."""
        has_new = min(self.verified, self.journal.durable_last) > self._acked
        if not has_new or self.role != FOLLOWER or self.leader is None:
            return
        # No commit waits for a learner, so it spares the leader most acknowledgements.
        may_wait = (
            self.host_id in self._learners
            and sum(share for _, share in self._unacked) < LEARNER_ACK_SHARE
        )
        if not may_wait or self.has_waiters() != self._acked_waits:
            self._send_ack(self.leader, ok=True)

    def _use_window(self, message: Message, last: int) -> None:
        """Count an append against the leader's window. A probe is all that the leader sends."""
        settings, size_bytes = self.settings, sum(len(row[2]) for row in message["entries"])
        share = max(1 / settings.in_flight_messages_max, size_bytes / settings.in_flight_bytes_max)
        self._unacked.append(_PROBED if "had" in message else (last, share))

    def _send_ack(
        self, peer: str, *, ok: bool, rejected: int = 0, hint: int = 0, lost: bool = False
    ) -> None:
        self._acked_at, self._acked_waits = self._clock.monotonic(), self.has_waiters()
        if ok:
            self._acked = min(self.verified, self.journal.durable_last)
        if not ok:  # a probe follows a rejection
            self._unacked = [_PROBED]
        elif self._unacked:  # appends that arrived during the flush still fill the window
            self._unacked = [append for append in self._unacked if append[0] > self._acked]
        message: Message = {
            "type": "append_ack",
            "term": self.term,
            "ok": ok,
            "match": self._acked if ok else 0,
            "verified": self.verified if ok else 0,
            "rejected": rejected,
            "hint": hint,
            "read": self._read_round,
            "folder": self.journal.folder_id,
            "waits": self._acked_waits,
        }
        if lost:
            message["lost"] = True
        self.outbox.post(peer, message)

    def _reject(self, peer: str, previous: int, *, lost: bool = False) -> None:
        """Reject an append, with a hint where the logs may match (Raft paper, section 5.3).

        The hint is the end of this log, or the index before the conflicting term.
        """
        journal = self.journal
        if previous > journal.last_index:
            hint = journal.last_index
        else:
            hint = journal.first_of_term(previous) - 1
        hint = max(hint, self.commit_index)
        self._send_ack(peer, ok=False, rejected=previous, hint=hint, lost=lost)
