"""`RaftNode`: the complete Raft engine, with the dispatch of messages.

The engine does no I/O. It reads the given clock, stages changes in the journal and queues messages
in its outbox. `driver.py` decides when they reach the disk, the network and the state machine.
"""

# pyright: reportUnknownMemberType=false, reportUnknownArgumentType=false
from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from pysyncobj.config import FAIL_REASON
from pysyncobj.node import Node

from quorate.core.raft import entries
from quorate.core.raft.members import Configuration
from quorate.core.raft.membership import MembershipRules
from quorate.core.raft.messages import Message, check_shape
from quorate.core.raft.node_state import CANDIDATE, LEADER, ROLE_NAMES
from quorate.core.raft.progress import Mode
from quorate.core.raft.reject_reasons import Refusal

FROM_STRANGERS = frozenset({"pre_vote", "vote"})
"""The messages accepted from a host outside the configuration, so it can be told of its removal."""


class RaftNode(MembershipRules):
    """One Raft member. `docs/raft.md` lists where each hazard of the base is fixed."""

    sync_overdue = False
    """Whether the current flush is so slow that the followers should commit without it."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._forwarders: set[str] = set()
        self._handlers: dict[str, Callable[[str, Message], None]] = {
            "append": self._on_append,
            "append_ack": self._on_append_ack,
            "pre_vote": self._on_pre_vote,
            "pre_vote_reply": self._on_pre_vote_reply,
            "vote": self._on_vote,
            "vote_reply": self._on_vote_reply,
            "timeout_now": self._on_timeout_now,
            "removed": self._on_removed,
        }

    # --- one turn ---------------------------------------------------------------------------------

    def decide(self, now: float) -> None:
        """Run the timers and append waiting commands. Messages were already handled on arrival."""
        if self.role != LEADER:
            if now >= self.election_deadline:
                self._check_election(now)
        elif now >= self.lead_again_at or self.transfer_target is not None or self.storage_full:
            self._lead(now)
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
        self.decide(self._clock.monotonic())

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
        if peer in self.progress or not self.configuration.members:
            return True
        may_lead = message["type"] == "append" and message["term"] >= self.term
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
        progress = self.progress.get(peer)
        if progress is None:
            return True
        is_planned = progress.is_batched and self.send_due_at < math.inf
        return (
            self.commit_index > self.applied_index
            or (progress.next <= self.journal.last_index and not is_planned)
            or progress.mode is not Mode.REPLICATE
            or (progress.has_waiters and progress.commit_sent < self.commit_index)
            or bool(self.outbox.queue)
            or self.journal.dirty
            or self.transfer_target is not None
        )

    def found(self, configuration: Configuration, *, stand: bool) -> None:
        """Bootstrap a new group by writing its first configuration at the base of the log."""
        self.journal.bootstrap(configuration)
        self._adopt(self.journal.base_index, configuration)
        if stand:
            self.election_deadline = self._clock.monotonic()

    # --- snapshots (the bytes travel in snapshot_transfer.py) -------------------------------------

    def accept_leader(self, peer: str, term: int) -> bool:
        """Follow the sender of a leader's message, or return False if its term is outdated."""
        if term < self.term:
            self._send_ack(peer, ok=False)
            return False
        self._follow(peer, term)
        return True

    def install_snapshot(
        self, index: int, term: int, configuration: Configuration, generation: str
    ) -> None:
        """Stage the reset of the log to the snapshot at (`index`, `term`), as one change.

        This commits only the snapshot, never an unverified tail (S1, S10).
        """
        self.journal.reset_to(index, term, configuration, generation)
        at, newest = self.journal.configuration_at(self.journal.last_index)
        self._adopt(at, newest)
        self.commit_index = max(self.commit_index, index)
        self.verified = max(self.verified, index)

    # --- commands ---------------------------------------------------------------------------------

    def submit(
        self, batch: bytes, on_refused: Callable[[Refusal], None], origin: str | None = None
    ) -> None:
        """Queue a command batch for the log. `origin` is the host that forwarded it, if any."""
        refusal = self._refusal(batch)
        if refusal is not None:
            on_refused(refusal)
            return
        self.enqueue(batch, on_refused)
        if origin is not None:
            self._forwarders.add(origin)

    def _refusal(self, batch: bytes) -> Refusal | None:
        if self.removed:
            return Refusal.REMOVED
        if self.storage_full:
            return Refusal.STORAGE_FULL
        if self.role != LEADER:
            return Refusal.NOT_LEADER if self.leader else Refusal.NO_LEADER
        if self.transfer_target is not None:
            return Refusal.TRANSFERRING
        if len(batch) > self.settings.batch_bytes_max:
            return Refusal.TOO_LARGE
        return None

    def _append_waiting(self) -> None:
        """Pack the waiting batches into as few entries as possible.

        Batches keep waiting during a flush of normal length, which makes the next entry larger, and
        while the log is full.
        """
        if self.transfer_target is not None or (self.journal.flushing and not self.sync_overdue):
            return
        journal, log_bytes_max = self.journal, self.settings.log_bytes_max
        while self._waiting and journal.bytes_since_base < log_bytes_max:
            command = entries.pack_batches(self.take_batches(self.settings.entry_bytes_max))
            journal.add(command, journal.last_index + 1, self.term)
        for peer in self._forwarders:
            self.is_awaited(peer, journal.last_index)
        self._forwarders.clear()

    def on_applied(self, index: int) -> None:
        """Record an applied entry. A follower is removed once it applies its removal."""
        self.applied_index = index
        if index == self.configuration_index and self.role != LEADER:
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
            "transfer_target": self.transfer_target,
            "storage_full": self.storage_full,
            "followers": {
                peer: {
                    "match": p.match,
                    "next": p.next,
                    "mode": p.mode.value,
                    "connected": p.connected,
                }
                for peer, p in self.progress.items()
            },
        }

    def _role_name(self) -> str:
        if self.role in (LEADER, CANDIDATE) or self.is_voter:
            return ROLE_NAMES[self.role]
        return "learner"
