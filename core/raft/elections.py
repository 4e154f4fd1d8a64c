"""Raft elections, with pre-vote and leader stickiness.

The base has no pre-vote, so a rejoining host deposes a healthy leader (S11). It also counts
anonymous votes, and never resends a lost vote. Section numbers refer to Ongaro's dissertation.

Invariants:

- A host increments its term only after a majority has granted a pre-vote (section 9.6).
- A host that hears from a leader grants no vote, except to the target of a leadership transfer
  (section 4.2.3).
- Each member has one vote per term, counted by identity. A lost reply is repeated.
- A vote counts only from the data folder that the configuration names. A vote from a folder that
  may have lost data ("in doubt") counts only if all voters agree, because no voter knows more.
"""

# pyright: reportUnknownMemberType=false, reportUnknownArgumentType=false
from __future__ import annotations

from quorate.core.raft.follower import FollowerRules
from quorate.core.raft.messages import Message
from quorate.core.raft.node_state import CANDIDATE, FOLLOWER, LEADER


class ElectionRules(FollowerRules):
    """The rules for candidates and voters."""

    _pre_vote_round = 0
    _transfer_campaign = False
    _excused_at = -1e9
    """The value of `heard_at` when this host last extended its timeout because of a stall."""
    _defers_until = -1e9

    def __init__(self, **options: object) -> None:
        self._votes: set[str] = set()
        self._doubters: set[str] = set()
        super().__init__(**options)

    # --- campaigning ------------------------------------------------------------------------------

    def _check_election(self, now: float) -> None:
        """Start a pre-vote if the election timeout has passed."""
        if self.role == LEADER or now < self.election_deadline or self._was_away(now):
            return
        if self.defers and now < self.election_deadline + self.settings.election_max_s:
            return
        self.election_deadline = now + self._election_timeout()
        # A new campaign would abort the one whose vote is still being written.
        if not self._may_stand or self.journal.term_seq > self.journal.durable_seq:
            return
        self.leader = None
        self._forget_leader()
        self._pre_vote_round += 1
        self._pre_votes = self._own_vote()
        self._ask("pre_vote", self.term + 1)
        self._count_pre_votes()

    @property
    def defers(self) -> bool:
        """Whether this host lets the others campaign first, because it was found to be slow."""
        return self._clock.monotonic() < self._defers_until

    def _was_away(self, now: float) -> bool:
        """Extend the timeout, and return True, if this host was stalled when it expired.

        The leader's messages may still be unread. The timeout is extended once per silent period.
        """
        beat_s = self.settings.heartbeat_s
        if (
            self.leader is None
            or now - self.election_deadline < beat_s
            or self._excused_at == self.heard_at
        ):
            return False
        self._excused_at = self.heard_at
        self.election_deadline = now + 2 * beat_s
        return True

    @property
    def _may_stand(self) -> bool:
        """Whether this host may campaign. It needs disk space, and all applied entries."""
        whole = self.applied_index <= self.journal.last_index
        return (self.is_voter or self._is_leaving()) and not self.storage_full and whole

    def _is_leaving(self) -> bool:
        """Return whether this host lost its vote in a change that is not known to be committed.

        Such a host still campaigns, without counting itself (dissertation, section 4.2.2). Its log
        may be the longest one, so voters that lack the change cannot win the majority that they
        need.
        """
        if self.removed or self.configuration_index <= self.commit_index:
            return False
        _, before = self.journal.configuration_at(self.configuration_index - 1)
        return before.is_voter(self.host_id) and before.names(self.host_id, self.journal.folder_id)

    def _ask(self, kind: str, term: int) -> None:
        for voter in self.configuration.voters:
            if voter != self.host_id:
                self.outbox.post(
                    voter,
                    {
                        "type": kind,
                        "term": term,
                        "last": self.journal.last_index,
                        "last_term": self.journal.last_term,
                        "round": self._pre_vote_round,
                        "transfer": self._transfer_campaign,
                        "group": self.configuration.group,
                    },
                )

    def _own_vote(self) -> set[str]:
        """Start a campaign's tally with this host's own vote."""
        self._doubters = {self.host_id} if self.journal.doubt else set()
        return {self.host_id}

    def _is_elected_by(self, votes: set[str]) -> bool:
        return self._is_majority(votes - self._doubters) or votes.issuperset(
            self.configuration.voters
        )

    def _is_heard(self, peer: str, message: Message) -> bool:
        """Return whether a reply comes from the voter's configured folder, and record any doubt."""
        if not self.configuration.names(peer, message.get("folder", "")):
            return False
        if message.get("doubt"):
            self._doubters.add(peer)
        return True

    def _count_pre_votes(self) -> None:
        if self.role != LEADER and self._is_elected_by(self._pre_votes):
            self._become_candidate()

    def _become_candidate(self) -> None:
        self._pre_votes = set()
        self.leader = None
        self._forget_leader()
        self._set_role(CANDIDATE)
        self._set_term(self.term + 1, self.host_id)
        self._votes = self._own_vote()
        self.election_deadline = self._clock.monotonic() + self._election_timeout()
        self._ask("vote", self.term)
        self._transfer_campaign = False
        self._count_votes()

    def _count_votes(self) -> None:
        if self.role == CANDIDATE and self._is_elected_by(self._votes):
            self._win()

    def _win(self) -> None:
        """Become leader through the base, which appends the no-op of the new term."""
        self.peers_in_doubt.clear()
        self._SyncObj__onBecomeLeader()  # pyright: ignore[reportAttributeAccessIssue]

    # --- voting -----------------------------------------------------------------------------------

    def _hears_a_leader(self) -> bool:
        """Return whether this host is the leader, or is connected to one that it heard recently."""
        if self.role == LEADER:
            return True
        leader = self.leader
        if leader is None:
            return False
        recent = self._clock.monotonic() - self.heard_at < self.settings.election_min_s
        return recent and leader in self.connected_peers

    def _is_up_to_date(self, message: Message) -> bool:
        theirs = (message["last_term"], message["last"])
        return theirs >= (self.journal.last_term, self.journal.last_index)

    def _on_pre_vote(self, peer: str, message: Message) -> None:
        if self._tell_removed(peer, message):
            return
        ok = (
            message["term"] > self.term
            and self._is_up_to_date(message)
            and not self._hears_a_leader()
        )
        # Of two hosts that campaign at once, the lower one withdraws, or they would split the vote.
        ours = (self.journal.last_term, self.journal.last_index, self.host_id)
        if ok and (message["last_term"], message["last"], peer) > ours:
            self._pre_votes = set()
        self._answer(peer, {"type": "pre_vote_reply", "round": message["round"], "ok": ok})

    def _answer(self, peer: str, reply: Message) -> None:
        """Send a vote reply with this host's term, folder and doubt."""
        fields = {"term": self.term, "folder": self.journal.folder_id}
        self.outbox.post(peer, {**reply, **fields, "doubt": bool(self.journal.doubt)})

    def _on_pre_vote_reply(self, peer: str, message: Message) -> None:
        if message.get("doubt") and self.leader is None:
            self.peers_in_doubt.add(peer)
        else:
            self.peers_in_doubt.discard(peer)
        if message["term"] > self.term:
            self._step_down(message["term"])
        elif (
            message["ok"]
            and message["round"] == self._pre_vote_round
            and self._pre_votes
            and self._is_heard(peer, message)
        ):
            self._pre_votes.add(peer)
            self._count_pre_votes()

    def _on_vote(self, peer: str, message: Message) -> None:
        if self._tell_removed(peer, message):
            return
        if message["term"] > self.term:
            if self._hears_a_leader() and not message["transfer"]:
                return
            self._step_down(message["term"])
        if message["term"] < self.term:
            self._answer(peer, {"type": "vote_reply", "ok": False})
            return
        free = self.vote is None and self.role == FOLLOWER and self.leader is None
        if self.vote == peer or (free and self._is_up_to_date(message)):
            self._set_term(self.term, peer)
            self.election_deadline = self._clock.monotonic() + self._election_timeout()
            self._answer(peer, {"type": "vote_reply", "ok": True})

    def _on_vote_reply(self, peer: str, message: Message) -> None:
        if message["term"] > self.term:
            self._step_down(message["term"])
        elif (
            message["term"] == self.term
            and message["ok"]
            and self.role == CANDIDATE
            and self._is_heard(peer, message)
        ):
            self._votes.add(peer)
            self._count_votes()

    # --- leadership transfer and removal, the receiver's side -------------------------------------

    def _on_timeout_now(self, peer: str, message: Message) -> None:
        """Campaign at once, without a pre-vote, because the leader is handing over."""
        if "resigned" in message and self.defers:
            return
        if message["term"] == self.term and self.leader == peer and self._may_stand:
            self._transfer_campaign = True
            self._become_candidate()

    def _tell_removed(self, peer: str, message: Message) -> bool:
        """Return whether to ignore a candidate, and notify it if it has been removed.

        Only a committed configuration excludes a candidate (dissertation, section 4.1), because two
        uncommitted ones could exclude each other's candidates forever. A candidate with a longer
        log is not excluded, because it may have been added while this host was down. A host without
        a configuration does not vote.
        """
        if peer in self.configuration:
            return False
        if not self.configuration.members:
            return True
        ours = (self.journal.last_term, self.journal.last_index)
        is_ahead = (message["last_term"], message["last"]) > ours
        if is_ahead or self.configuration_index > self.commit_index:
            return False
        self.outbox.post(
            peer, {"type": "removed", "term": self.term, "index": self.configuration_index}
        )
        return True

    def _on_removed(self, peer: str, message: Message) -> None:
        newer = message["index"] > self.configuration_index
        gone = (
            self.host_id not in self.configuration and message["index"] == self.configuration_index
        )
        if peer in self.configuration and (newer or gone):
            self.removed = True
            self.leader = None
            self._forget_leader()

    def on_peer(self, peer: str, *, up: bool) -> None:
        """Handle a link going up or down.

        Losing the link to the leader shortens the election timeout, which pre-vote makes harmless.
        """
        if up:
            self.connected_peers.add(peer)
            return
        self.connected_peers.discard(peer)
        if self.role == FOLLOWER and self.leader == peer:
            grace = self.settings.link_down_grace_s
            soon = self._clock.monotonic() + grace * (1 + 2 * self._rng.random())
            self.election_deadline = min(self.election_deadline, soon)
