"""`RaftNode`: one Raft member, composed of five parts that each own their state.

The node passes each message to its part, makes the changes of role, and notifies the parts of them.
It does no I/O: it stages changes in the journal and queues messages in its outbox. `driver.py`
decides when they reach the disk, the network and the state machine.
"""

# pyright: reportUnknownMemberType=false, reportUnknownArgumentType=false
import math
from collections.abc import Callable
from typing import Any

from quorate.core.raft import entries
from quorate.core.raft.elections import Elections
from quorate.core.raft.follower import Follower
from quorate.core.raft.leader import Leadership
from quorate.core.raft.leadership_transfer import LeadershipTransfer
from quorate.core.raft.members import Configuration
from quorate.core.raft.membership import Membership
from quorate.core.raft.messages import Message, check_shape
from quorate.core.raft.node_state import CANDIDATE, FOLLOWER, LEADER, ROLE_NAMES, NodeState
from quorate.core.raft.progress import Mode
from quorate.core.raft.pysyncobj_pin import FAIL_REASON, Node
from quorate.core.raft.reject_reasons import Refusal

FROM_STRANGERS = frozenset({"pre_vote", "vote"})
"""The messages accepted from a host outside the configuration, so it can be told of its removal."""


class RaftNode(NodeState):
    """One Raft member. `docs/internals/raft.md` lists where each hazard of the base is fixed."""

    sync_overdue = False
    """Whether the current flush is so slow that the followers should commit without it."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.elections = Elections(self)
        self.follower = Follower(self, self.elections)
        self.leadership = Leadership(self)
        self.transfer = LeadershipTransfer(self, self.leadership, self.elections)
        self.membership = Membership(self, self.leadership, self.transfer)
        self._forwarders: set[str] = set()
        self._handlers: dict[str, Callable[[str, Message], None]] = {
            "append": self.follower.on_append,
            "append_ack": self.leadership.on_append_ack,
            "pre_vote": self.elections.on_pre_vote,
            "pre_vote_reply": self.elections.on_pre_vote_reply,
            "vote": self.elections.on_vote,
            "vote_reply": self.elections.on_vote_reply,
            "timeout_now": self.elections.on_timeout_now,
            "removed": self.elections.on_removed,
        }

    # --- one turn ---------------------------------------------------------------------------------

    def decide(self, now: float) -> None:
        """Run the timers and append waiting commands. Messages were already handled on arrival."""
        if self.role != LEADER:
            if now >= self.election_deadline:
                self.elections.on_timeout(now)
        elif now >= self.leadership.check_due_at or self.transfer.target or self.storage_full:
            self.leadership.check(now)
            if self.role == LEADER:  # the check may have made it step down
                self.transfer.advance(now)
                self.membership.check(now)
        if self.role == LEADER:
            if self._waiting or self._forwarders:
                self._append_waiting()
        elif self._waiting:
            self._refuse_waiting(
                FAIL_REASON.NOT_LEADER if self.leader else FAIL_REASON.MISSING_LEADER
            )

    def _onTick(self, timeToWait: float = 0.0) -> None:
        """Replaced: the base elects, commits, applies, sends and compacts in one tick, and sends
        before anything is on disk."""
        self.decide(self.clock.monotonic())

    def receive(self, peer: str, message: Message) -> None:
        """Handle one message from an authenticated peer.

        Raises `MalformedMessage`, without changing anything, for a message that no correct member
        sends.
        """
        check_shape(message)
        if self.removed and message["type"] not in ("append", "removed"):
            return
        group = message.get("group")
        if group and group != self.configuration.group and self._is_another_group(peer, group):
            return
        if peer in self.configuration.ids or self._accepts_outsider(peer, message):
            self._handlers[message["type"]](peer, message)

    def _accepts_outsider(self, peer: str, message: Message) -> bool:
        """Return whether to handle a message from a host outside the configuration.

        It may be a removed member that has not been notified yet. Or it may be a valid leader that
        was added after this host's configuration, or is completing its own removal.
        """
        if peer in self.leadership.progress or not self.configuration.members:
            return True
        may_lead = message["type"] in ("append", "timeout_now") and message["term"] >= self.term
        return may_lead or message["type"] in FROM_STRANGERS

    def _is_another_group(self, peer: str, theirs: str) -> bool:
        """Return whether `peer` belongs to another group than this host's committed one.

        Two groups with the same cluster name must never mix, because their logs are unrelated.
        """
        own = self.journal.group
        if not own or own == theirs:
            return False
        self.on_notice(
            f"host {peer} belongs to another group ({theirs}) than this host ({own}): the two "
            "groups were bootstrapped separately; keep both folders until you know which holds "
            "your data"
        )
        return True

    def _SyncObj__onMessageReceived(self, node: Node, message: Message) -> None:
        """Replaced: the base's receiver has hazards S1, S2 and S3, and trusts every field."""
        self.receive(str(node.id), message)

    def has_work_for(self, peer: str) -> bool:
        """Return whether an acknowledgement from `peer` has left work that needs a turn."""
        progress = self.leadership.progress.get(peer)
        if progress is None:
            return True
        is_planned = progress.is_batched and self.leadership.send_due_at < math.inf
        return (
            self.commit_index > self.applied_index
            or (progress.next <= self.journal.last_index and not is_planned)
            or progress.mode is not Mode.REPLICATE
            or (progress.has_waiters and progress.commit_sent < self.commit_index)
            or bool(self.outbox.queue)
            or self.journal.dirty
            or self.transfer.target is not None
        )

    def bootstrap(self, configuration: Configuration, *, campaign: bool) -> None:
        """Bootstrap a new group by writing its first configuration at the base of the log."""
        self.journal.bootstrap(configuration)
        self.adopt(self.journal.base_index, configuration)
        if campaign:
            self.election_deadline = self.clock.monotonic()

    # --- transitions ------------------------------------------------------------------------------

    def step_down(self, term: int) -> None:
        """Become a follower without a leader in `term`, which is at least the current term."""
        was_leader = self.role == LEADER
        if term > self.term:
            self.set_term(term, None)
        self._set_role(FOLLOWER)
        self.forget_leader()
        self.reset_election_timer()
        if was_leader:
            self.leadership.on_leadership_lost()
            self._refuse_waiting()
            self.transfer.on_leadership_lost()
            self.membership.on_leadership_lost()

    def follow(self, leader: str, term: int) -> None:
        """Accept `leader` for `term`, after receiving a message that only a leader sends."""
        if term > self.term or self.role != FOLLOWER:
            if term == self.term and self.role == LEADER:
                raise self.broken(
                    f"{leader} and this host both lead term {term}: two leaders in one term"
                )
            self.step_down(term)
        if self.leader != leader:
            if self.leader is not None:
                raise self.broken(f"{leader} and {self.leader} both lead term {term}")
            self.follower.reset()
            self.leader = leader
        self.elections.on_leader_heard()

    def forget_leader(self) -> None:
        self.leader = None
        self.follower.reset()

    def become_candidate(self) -> None:
        self.forget_leader()
        self._set_role(CANDIDATE)
        self.set_term(self.term + 1, self.host_id)
        self.reset_election_timer()

    def become_leader(self) -> None:
        self._begin_own_term()
        self.leadership.on_elected()

    def adopt(self, index: int, configuration: Configuration) -> None:
        """Use the configuration at log position `index`, whether it is committed or not."""
        before = self.configuration
        self._set_configuration(index, configuration)
        if self.role == LEADER:
            self.leadership.on_configuration(before)

    # --- events that concern several parts --------------------------------------------------------

    def on_peer(self, peer: str, *, up: bool) -> None:
        """Handle a link going up or down."""
        if up:
            self.connected_peers.add(peer)
        else:
            self.connected_peers.discard(peer)
            self.elections.on_link_down(peer)
        self.leadership.on_peer(peer, up=up)

    def on_durable(self) -> None:
        if self.role == LEADER:
            self.leadership.commit_by_majority()
        else:
            self.follower.on_durable()

    # The next two run for every entry on the leader, so they call only the parts that have work.

    def on_follower_answered(self, peer: str, now: float) -> None:
        if self.transfer.target is not None:
            self.transfer.advance(now)
        if self.membership.request or self.membership.farewells:
            self.membership.on_follower_answered(peer, now)

    def on_committed(self) -> None:
        if self.journal.doubt:
            self.follower.end_doubt()
        if self.membership.uncommitted:
            self.membership.on_committed()

    # --- commands ---------------------------------------------------------------------------------

    def submit(
        self, batch: bytes, on_refused: Callable[[Refusal], None], origin: str | None = None
    ) -> None:
        """Queue a command batch for the log. `origin` is the host that forwarded it, if any."""
        refusal = self._refusal(batch)
        if refusal is not None:
            on_refused(refusal)
            return
        self._enqueue(batch, on_refused)
        if origin is not None:
            self._forwarders.add(origin)

    def _refusal(self, batch: bytes) -> Refusal | None:
        if self.removed:
            return Refusal.REMOVED
        if self.storage_full:
            return Refusal.STORAGE_FULL
        if self.role != LEADER:
            return Refusal.NOT_LEADER if self.leader else Refusal.NO_LEADER
        if self.transfer.target is not None:
            return Refusal.TRANSFERRING
        if len(batch) > self.settings.batch_bytes_max:
            return Refusal.TOO_LARGE
        return None

    def _append_waiting(self) -> None:
        """Pack the waiting batches into as few entries as possible.

        Batches keep waiting during a flush of normal length, which makes the next entry larger, and
        while the log is full.
        """
        if self.transfer.target is not None or (self.journal.flushing and not self.sync_overdue):
            return
        journal, log_bytes_max = self.journal, self.settings.log_bytes_max
        while self._waiting and journal.bytes_since_base < log_bytes_max:
            command = entries.pack_batches(self._take_batches(self.settings.entry_bytes_max))
            journal.add(command, journal.last_index + 1, self.term)
        for peer in self._forwarders:
            self.leadership.mark_awaited(peer, journal.last_index)
        self._forwarders.clear()

    def on_applied(self, index: int) -> None:
        """Record an applied entry. A follower is removed once it applies its removal."""
        self.applied_index = index
        if index != self.configuration_index:
            return
        if self._may_have_shrunk():
            self.journal.touch()  # after a crash, `unanimity_suffices` must know of this commit
        if self.role != LEADER:
            self.removed = self.removed or self.journal.records_removal(self.host_id, index)

    # --- statistics -------------------------------------------------------------------------------

    def statistics(self) -> dict[str, Any]:
        """Role, term, indices and each follower's progress."""
        return {
            "role": "removed" if self.removed else self._role_name(),
            "leader": self.leader,
            "term": self.term,
            "commit_index": self.commit_index,
            "configuration_index": self.configuration_index,
            "transfer_target": self.transfer.target,
            "storage_full": self.storage_full,
            "followers": {
                peer: {
                    "match": progress.match,
                    "next": progress.next,
                    "mode": progress.mode.value,
                    "connected": progress.connected,
                }
                for peer, progress in self.leadership.progress.items()
            },
        }

    def _role_name(self) -> str:
        if self.role in (LEADER, CANDIDATE) or self.is_voter:
            return ROLE_NAMES[self.role]
        return "learner"
