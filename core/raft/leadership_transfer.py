"""The leader's side of leadership transfer (Ongaro's dissertation, section 3.10).

The target is told to campaign only once it has the whole log. Commands wait in the meantime, and
resume if the target does not take over in time. The base, in contrast, rejects the transfer unless
the target is already up to date, and does not report the outcome.
"""

from collections.abc import Callable

from quorate.core.errors import MembershipRefused, NotCommitted, NotLeader, QuorateError
from quorate.core.raft.elections import Elections
from quorate.core.raft.leader import Leadership
from quorate.core.raft.node_state import LEADER, NodeState

Done = Callable[[QuorateError | None], None]


class LeadershipTransfer:
    """Hands the leadership to another voter, on request or because this host is slow."""

    def __init__(self, node: NodeState, leadership: Leadership, elections: Elections) -> None:
        self._node = node
        self._leadership = leadership
        self._elections = elections
        self.target: str | None = None
        """The successor, while a transfer is in progress."""
        self._deadline = 0.0
        self._timeout_now_sent = False
        self._done: Done | None = None

    def on_leadership_lost(self) -> None:
        self._finish(None)

    def start(self, target: str | None, done: Done) -> None:
        """Transfer the leadership to `target`, or by default to the most up-to-date voter.

        Calls `done(None)` once this host no longer leads, or `done(error)` if the transfer fails.
        """
        node = self._node
        if node.role != LEADER:
            done(NotLeader("only the leader can transfer the leadership", leader=node.leader))
            return
        others = [voter for voter in node.configuration.voters if voter != node.host_id]
        progress = self._leadership.progress
        candidates = [peer for peer in others if progress[peer].connected and progress[peer].counts]
        if target == node.host_id:
            done(None)
            return
        if target is not None and target not in others:
            done(
                MembershipRefused(
                    f"{target!r} cannot lead: voters are {', '.join(node.configuration.voters)}"
                )
            )
            return
        if target is None:
            target = max(candidates, key=lambda peer: progress[peer].held, default=None)
        if target is None or target not in candidates:
            why = (
                f"the leadership cannot go to {target}: no link to it"
                if target
                else "the leadership cannot be transferred: no other voter is reachable"
            )
            done(NotCommitted(why, leader=node.host_id))
            return
        self._finish(NotCommitted("another leadership transfer was requested", leader=node.host_id))
        self.target = target
        self._timeout_now_sent = False
        self._deadline = node.clock.monotonic() + node.settings.transfer_timeout_s
        self._done = done
        self.advance(node.clock.monotonic())

    def resign(self, why: str, *, needs_majority: bool = True) -> None:
        """Leave the leadership to the other voters for a while, because this host is slow.

        A leader waits neither for its disk nor for an answer: if its successor does not take over,
        a normal election follows.

        Args:
            why: The reason, for the log.
            needs_majority: Whether a leader stays unless the other voters that it hears are a
                majority.
        """
        node = self._node
        now = node.clock.monotonic()
        self._elections.defer(now)
        heard_since = now - node.settings.election_max_s
        others = [
            peer
            for peer, progress in self._leadership.progress.items()
            if progress.connected
            and progress.held >= self._leadership.term_start
            and progress.heard_at > heard_since
            and node.configuration.is_voter(peer)
        ]
        is_replaceable = node.is_majority(set(others)) if needs_majority else bool(others)
        if node.role == LEADER and is_replaceable:
            node.on_notice(f"this host gives up the leadership, because {why}")
            successor = max(others, key=lambda peer: self._leadership.progress[peer].held)
            node.outbox.post(
                successor, {"type": "timeout_now", "term": node.term, "resigned": True}
            )
            node.step_down(node.term)

    def advance(self, now: float) -> None:
        """Tell the target to campaign once it has the whole log, or abort at the deadline."""
        node = self._node
        target, progress = self.target, self._leadership.progress
        if target is None:
            return
        if now >= self._deadline or target not in progress:
            self._finish(NotCommitted(f"{target} did not take over in time", leader=node.host_id))
        elif not self._timeout_now_sent and progress[target].match == node.journal.last_index:
            self._timeout_now_sent = True
            node.outbox.post(target, {"type": "timeout_now", "term": node.term})

    def _finish(self, error: QuorateError | None) -> None:
        self.target = None
        done, self._done = self._done, None
        if done is not None:
            done(error)
