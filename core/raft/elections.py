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
  That does not hold while the removal of a voter is uncommitted.
"""

from quorate.core.raft.messages import Message
from quorate.core.raft.node_state import CANDIDATE, FOLLOWER, LEADER, NodeState

DEFER_S = 60.0
"""How long a host that was found to be slow lets the others campaign first."""

DoubtByVoter = dict[str, bool]
"""For each host that granted its vote, whether its folder is in doubt."""


class Elections:
    """Campaigns when the leader falls silent, and votes in the campaigns of other hosts."""

    def __init__(self, node: NodeState) -> None:
        self._node = node
        self.heard_at = -1e9
        """When this host last heard from a leader."""
        self.stall_noticed_at = -1e9
        """When the leader's heartbeat thread last reported that its event loop is stalled."""
        self.peers_in_doubt: set[str] = set()
        """Voters that reported a possibly outdated folder since the last leader was known."""
        self._pre_vote_round = 0
        self._pre_votes: DoubtByVoter = {}
        self._votes: DoubtByVoter = {}
        self._transfer_campaign = False
        self._excused_at = -1e9
        """The value of `heard_at` when this host last extended its timeout because of a stall."""
        self._defers_until = -1e9

    # --- the election timer -----------------------------------------------------------------------

    def on_leader_heard(self) -> None:
        node = self._node
        self.peers_in_doubt.clear()
        self._pre_votes.clear()  # a late reply must not depose the new leader
        self.heard_at = node.clock.monotonic()
        if node.leader in node.connected_peers:  # or this may be a dead leader's last message
            node.election_deadline = self.heard_at + node.election_timeout()

    def on_leader_stalled(self, leader: str, term: int) -> None:
        """Reset the election timer, because the leader is alive but its event loop is stalled.

        Unlike a heartbeat, this notice has no other effect.
        """
        node = self._node
        if node.role == FOLLOWER and node.leader == leader and node.term == term:
            self.heard_at = self.stall_noticed_at = node.clock.monotonic()
            node.election_deadline = self.heard_at + node.election_timeout()

    def on_link_down(self, peer: str) -> None:
        """Shorten the election timeout if `peer` is the leader. Pre-vote makes that harmless."""
        node = self._node
        if node.role == FOLLOWER and node.leader == peer:
            grace = node.settings.link_down_grace_s
            soon = node.clock.monotonic() + grace * (1 + 2 * node.rng.random())
            node.election_deadline = min(node.election_deadline, soon)

    def defer(self, now: float) -> None:
        """Let the other hosts campaign first for `DEFER_S`."""
        self._defers_until = now + DEFER_S

    # --- campaigning ------------------------------------------------------------------------------

    def on_timeout(self, now: float) -> None:
        """Start a pre-vote, because the election deadline has passed."""
        node = self._node
        if self._extend_after_stall(now):
            return
        if self.defers and now < node.election_deadline + node.settings.election_max_s:
            return
        node.election_deadline = now + node.election_timeout()
        # A new campaign would abort the one whose vote is still being written.
        if not self._may_campaign or node.journal.term_seq > node.journal.durable_seq:
            return
        node.forget_leader()
        self._pre_vote_round += 1
        self._pre_votes = self._own_vote()
        self._request_votes("pre_vote", node.term + 1)
        self._count_pre_votes()

    @property
    def defers(self) -> bool:
        """Whether this host lets the others campaign first, because it was found to be slow."""
        return self._node.clock.monotonic() < self._defers_until

    def _extend_after_stall(self, now: float) -> bool:
        """Extend the timeout, and return True, if this host was stalled when it expired.

        The leader's messages may still be unread. The timeout is extended once per silent period.
        """
        node = self._node
        heartbeat_s = node.settings.heartbeat_s
        if (
            node.leader is None
            or now - node.election_deadline < heartbeat_s
            or self._excused_at == self.heard_at
        ):
            return False
        self._excused_at = self.heard_at
        node.election_deadline = now + 2 * heartbeat_s
        return True

    @property
    def _may_campaign(self) -> bool:
        """Whether this host may campaign. It needs disk space, and all applied entries."""
        node = self._node
        has_whole_log = node.applied_index <= node.journal.last_index
        return (node.is_voter or self._is_leaving()) and not node.storage_full and has_whole_log

    def _is_leaving(self) -> bool:
        """Return whether this host lost its vote in a change that is not known to be committed.

        Such a host still campaigns, without counting itself (dissertation, section 4.2.2). Its log
        may be the longest one, so voters that lack the change cannot win the majority that they
        need.
        """
        node = self._node
        if node.removed or node.configuration_index <= node.commit_index:
            return False
        _, before = node.journal.configuration_at(node.configuration_index - 1)
        return before.is_voter(node.host_id) and before.names(node.host_id, node.journal.folder_id)

    def _request_votes(self, kind: str, term: int) -> None:
        node = self._node
        for voter in node.configuration.voters:
            if voter != node.host_id:
                node.outbox.post(
                    voter,
                    {
                        "type": kind,
                        "term": term,
                        "last": node.journal.last_index,
                        "last_term": node.journal.last_term,
                        "round": self._pre_vote_round,
                        "transfer": self._transfer_campaign,
                        "group": node.configuration.group,
                    },
                )

    def _own_vote(self) -> DoubtByVoter:
        return {self._node.host_id: bool(self._node.journal.doubt)}

    def _is_elected_by(self, votes: DoubtByVoter) -> bool:
        node = self._node
        trusted = {voter for voter, in_doubt in votes.items() if not in_doubt}
        is_unanimous = all(voter in votes for voter in node.configuration.voters)
        return node.is_majority(trusted) or (is_unanimous and node.unanimity_suffices())

    def _add_vote(self, votes: DoubtByVoter, peer: str, reply: Message) -> None:
        """Record a granted vote, if it comes from the voter's configured folder."""
        if self._node.configuration.names(peer, reply.get("folder", "")):
            votes[peer] = reply.get("doubt", False)

    def _count_pre_votes(self) -> None:
        if self._node.role != LEADER and self._is_elected_by(self._pre_votes):
            self._campaign()

    def _campaign(self) -> None:
        self._pre_votes = {}
        self._node.become_candidate()
        self._votes = self._own_vote()
        self._request_votes("vote", self._node.term)
        self._transfer_campaign = False
        self._count_votes()

    def _count_votes(self) -> None:
        if self._node.role == CANDIDATE and self._is_elected_by(self._votes):
            self.peers_in_doubt.clear()
            self._node.become_leader()

    # --- voting -----------------------------------------------------------------------------------

    def _hears_a_leader(self) -> bool:
        """Return whether this host is the leader, or is connected to one that it heard recently."""
        node = self._node
        if node.role == LEADER:
            return True
        leader = node.leader
        if leader is None:
            return False
        recent = node.clock.monotonic() - self.heard_at < node.settings.election_min_s
        return recent and leader in node.connected_peers

    def _is_up_to_date(self, message: Message) -> bool:
        theirs = (message["last_term"], message["last"])
        return theirs >= (self._node.journal.last_term, self._node.journal.last_index)

    def on_pre_vote(self, peer: str, message: Message) -> None:
        node = self._node
        if self._reject_removed(peer, message):
            return
        ok = (
            message["term"] > node.term
            and self._is_up_to_date(message)
            and not self._hears_a_leader()
        )
        # Of two hosts that campaign at once, the lower one withdraws, or they would split the vote.
        ours = (node.journal.last_term, node.journal.last_index, node.host_id)
        if ok and (message["last_term"], message["last"], peer) > ours:
            self._pre_votes = {}
        self._answer(peer, {"type": "pre_vote_reply", "round": message["round"], "ok": ok})

    def _answer(self, peer: str, reply: Message) -> None:
        """Send a vote reply with this host's term, folder and doubt."""
        node = self._node
        fields = {"term": node.term, "folder": node.journal.folder_id}
        node.outbox.post(peer, {**reply, **fields, "doubt": bool(node.journal.doubt)})

    def on_pre_vote_reply(self, peer: str, message: Message) -> None:
        node = self._node
        if message.get("doubt") and node.leader is None:
            self.peers_in_doubt.add(peer)
        else:
            self.peers_in_doubt.discard(peer)
        if message["term"] > node.term:
            node.step_down(message["term"])
        elif message["ok"] and message["round"] == self._pre_vote_round and self._pre_votes:
            self._add_vote(self._pre_votes, peer, message)
            self._count_pre_votes()

    def on_vote(self, peer: str, message: Message) -> None:
        node = self._node
        if self._reject_removed(peer, message):
            return
        if message["term"] > node.term:
            if self._hears_a_leader() and not message["transfer"]:
                return
            node.step_down(message["term"])
        if message["term"] < node.term:
            self._answer(peer, {"type": "vote_reply", "ok": False})
            return
        free = node.vote is None and node.role == FOLLOWER and node.leader is None
        if node.vote == peer or (free and self._is_up_to_date(message)):
            node.set_term(node.term, peer)
            node.reset_election_timer()
            self._answer(peer, {"type": "vote_reply", "ok": True})

    def on_vote_reply(self, peer: str, message: Message) -> None:
        node = self._node
        if message["term"] > node.term:
            node.step_down(message["term"])
        elif message["term"] == node.term and message["ok"] and node.role == CANDIDATE:
            self._add_vote(self._votes, peer, message)
            self._count_votes()

    # --- leadership transfer and removal, the receiver's side -------------------------------------

    def on_timeout_now(self, peer: str, message: Message) -> None:
        """Campaign at once, without a pre-vote, because the leader is handing over."""
        if "resigned" in message and self.defers:
            return
        if message["term"] == self._node.term and self._node.leader == peer and self._may_campaign:
            self._transfer_campaign = True
            self._campaign()

    def _reject_removed(self, peer: str, message: Message) -> bool:
        """Return whether to ignore a candidate, and notify it if it has been removed.

        Only a committed configuration excludes a candidate (dissertation, section 4.1), because two
        uncommitted ones could exclude each other's candidates forever. A candidate with a longer
        log is not excluded, because it may have been added while this host was down. A host without
        a configuration does not vote.
        """
        node = self._node
        if peer in node.configuration:
            return False
        if not node.configuration.members:
            return True
        ours = (node.journal.last_term, node.journal.last_index)
        is_ahead = (message["last_term"], message["last"]) > ours
        if is_ahead or node.configuration_index > node.commit_index:
            return False
        node.outbox.post(
            peer, {"type": "removed", "term": node.term, "index": node.configuration_index}
        )
        return True

    def on_removed(self, peer: str, message: Message) -> None:
        node = self._node
        newer = message["index"] > node.configuration_index
        gone = (
            node.host_id not in node.configuration and message["index"] == node.configuration_index
        )
        if peer in node.configuration and (newer or gone):
            node.removed = True
            node.forget_leader()
