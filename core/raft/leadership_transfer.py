"""The leader's side of leadership transfer (Ongaro's dissertation, section 3.10).

The target is told to campaign only once it has the whole log. Commands wait in the meantime, and
resume if the target does not take over in time. The base, in contrast, rejects the transfer unless
the target is already up to date, and does not report the outcome.
"""

# pyright: reportUnknownMemberType=false, reportUnknownArgumentType=false
from __future__ import annotations

from collections.abc import Callable

from quorate.core.errors import MembershipRefused, NotCommitted, NotLeader, QuorateError
from quorate.core.raft.leader import LeaderRules
from quorate.core.raft.node_state import LEADER

Done = Callable[[QuorateError | None], None]
DEFER_S = 60.0
"""How long a host that was found to be slow lets the others campaign first."""


class HandoverRules(LeaderRules):
    """The rules for transferring leadership."""

    transfer_target: str | None = None
    _transfer_deadline = 0.0
    _told_to_stand = False

    def __init__(self, **options: object) -> None:
        self._transfer_waiters: list[Done] = []
        super().__init__(**options)

    def _lead(self, now: float) -> None:
        super()._lead(now)
        if self.role == LEADER:
            self._hand_over(now)

    def _lost_leadership(self) -> None:
        super()._lost_leadership()
        self._end_transfer(None)

    def transfer(self, target: str | None, done: Done) -> None:
        """Transfer the leadership to `target`, or by default to the most up-to-date voter.

        Calls `done(None)` once this host no longer leads, or `done(error)` if the transfer fails.
        """
        if self.role != LEADER:
            done(NotLeader("only the leader can transfer the leadership", leader=self.leader))
            return
        others = [voter for voter in self.configuration.voters if voter != self.host_id]
        candidates = [
            peer for peer in others if self.progress[peer].connected and self.progress[peer].counts
        ]
        if target == self.host_id:
            done(None)
            return
        if target is not None and target not in others:
            done(
                MembershipRefused(
                    f"{target!r} cannot lead: voters are {', '.join(self.configuration.voters)}"
                )
            )
            return
        if target is None:
            target = max(candidates, key=lambda peer: self.progress[peer].match, default=None)
        if target is None or target not in candidates:
            why = (
                f"the leadership cannot go to {target}: no link to it"
                if target
                else "the leadership cannot be transferred: no other voter is reachable"
            )
            done(NotCommitted(why, leader=self.host_id))
            return
        self._end_transfer(
            NotCommitted("another leadership transfer was requested", leader=self.host_id)
        )
        self.transfer_target = target
        self._told_to_stand = False
        self._transfer_deadline = self._clock.monotonic() + self.settings.transfer_timeout_s
        self._transfer_waiters.append(done)
        self._hand_over(self._clock.monotonic())

    def is_overtaken(self, index: int) -> bool:
        """Return whether this host leads, and another voter has an entry after `index` on disk."""
        is_voter = self.configuration.is_voter
        return any(known.held > index and is_voter(peer) for peer, known in self.progress.items())

    def resign(self, why: str, *, needs_majority: bool = True) -> None:
        """Leave the leadership to the other voters for a while, because this host is slow.

        A leader waits neither for its disk nor for an answer: if its successor does not take over,
        a normal election follows.

        Args:
            why: The reason, for the log.
            needs_majority: Whether a leader stays unless the other voters that it hears are a
                majority.
        """
        now = self._clock.monotonic()
        self._defers_until = now + DEFER_S
        heard_since = now - self.settings.election_max_s
        others = [
            peer
            for peer, progress in self.progress.items()
            if progress.connected
            and progress.held >= self.term_start
            and progress.heard_at > heard_since
            and self.configuration.is_voter(peer)
        ]
        is_replaceable = self._is_majority(set(others)) if needs_majority else bool(others)
        if self.role == LEADER and is_replaceable:
            self.on_notice(f"this host gives up the leadership, because {why}")
            successor = max(others, key=lambda peer: self.progress[peer].held)
            self.outbox.post(
                successor, {"type": "timeout_now", "term": self.term, "resigned": True}
            )
            self._step_down(self.term)

    def _hand_over(self, now: float) -> None:
        """Tell the target to campaign once it has the whole log, or abort at the deadline."""
        target = self.transfer_target
        if target is None:
            return
        if now >= self._transfer_deadline or target not in self.progress:
            self._end_transfer(
                NotCommitted(f"{target} did not take over in time", leader=self.host_id)
            )
        elif not self._told_to_stand and self.progress[target].match == self.journal.last_index:
            self._told_to_stand = True
            self.outbox.post(target, {"type": "timeout_now", "term": self.term})

    def _end_transfer(self, error: QuorateError | None) -> None:
        self.transfer_target = None
        waiters, self._transfer_waiters = self._transfer_waiters, []
        for done in waiters:
            done(error)
