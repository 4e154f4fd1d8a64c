"""The client half of exactly-once commands: decides what to send, when, and under which number.

This module does no I/O. `submitter.py` passes in time and events, and sends the batches that `take`
returns.

Invariants:

- Every copy of a command has the same (session, sequence), so the state machine applies it once
  (hazard S9 of `docs/internals/raft.md`).
- `copies` counts the copies whose outcome is unknown. A refused copy is certainly not applied. A
  failed call is `not_applied` if the count is 0, and otherwise `unknown`.
- `ack_low` is the lowest sequence that is still waiting for its result. The state machine discards
  results below it and never applies a command below it, so a cancelled or timed-out call leaks
  nothing on either side.
- At most a window is in flight (`send_window.py`). Further commands wait here, each flow in order,
  until the admission rule refuses them (`core/calls/admission.py`).
- Nothing is sent while no leader is known, so those calls keep a definite outcome.
- While `is_held`, only ticks are sent, because a tick raises the group's command version.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.calls.retry import backoff_s
from quorate.core.errors import Overloaded, QuorateError
from quorate.core.group.admission import WriteBacklog, flow_of, ticket_of
from quorate.core.group.failure_rules import Failure, ending_error, refusal_error, row_of
from quorate.core.group.pending import (
    COMMAND_OVERHEAD_BYTES,
    Batch,
    Counters,
    Ended,
    Pending,
    ProposerLimits,
    Session,
    Waiter,
)
from quorate.core.group.send_window import SendWindow
from quorate.core.group.space_quota import SpaceQuota
from quorate.core.machine.ops import TICK
from quorate.core.overload_errors import OverloadTimeout

BACKOFF_FIRST_S = 0.005
BACKOFF_MAX_S = 0.1
SILENCE_CHECK_S = 0.1
SILENCE_MAX_S = 5.0
SLOW_BYTES_PER_S, TRANSFER_MAX_S = 128 * 1024, 1.5
"""Large commands get more time before a resend, which would add to a slow link's or disk's load."""
EVICTION_OPS_MAX = 1024
"""How many of the newest commands are searched for those of the longest flow."""


@dataclass(slots=True)
class Proposer:
    """Tracks the waiting and in-flight commands, the session and the leader.

    `new_session_id` returns 63 random bits. `open_command` builds the command that opens a session
    with a given ID, and `make_waiter` makes a dummy waiter for that command.
    """

    limits: ProposerLimits
    new_session_id: Callable[[], int]
    open_command: Callable[[int], tuple[Any, ...]]
    make_waiter: Callable[[], Waiter]
    leader: str | None = None
    no_leader_since: float = 0.0
    why_no_leader: Callable[[], str | None] = lambda: None
    is_removed: Callable[[], bool] = lambda: False
    why_slow: Callable[[], str] = lambda: ""
    has_backlog: Callable[[str], bool] = lambda leader: False
    """Whether data is waiting on the link to the leader."""
    quorum_reachable: bool = True
    storage_full: bool = False
    """This host's own disk is full."""
    is_held: bool = False
    """Whether commands wait, because this host's state is below `COMMAND_VERSION_MIN`."""
    closed: Failure | None = None
    """Once the proposer is closed, the ending of the commands that were not sent."""
    session: Session | None = None
    waiting: dict[Pending, None] = field(default_factory=dict[Pending, None])
    inflight: dict[int, Pending] = field(default_factory=dict[int, Pending])
    again: dict[int, Pending] = field(default_factory=dict[int, Pending])
    """The part of `inflight` that must be sent again."""
    waiting_bytes: int = 0
    inflight_bytes: int = 0
    hold_until: float = 0.0
    backoffs: int = 0
    silence_s: float = 0.0
    """Four times the smoothed latency, so that slow responses under load do not cause resends."""
    silence_check_at: float = 0.0
    answered_sequence: int = -1
    queued_at: float = 0.0
    """When the commands after `answered_sequence` were last known to be waiting for their turn."""
    sent_at: float = 0.0
    counters: Counters = field(default_factory=Counters)
    backlog: WriteBacklog = field(default_factory=WriteBacklog)
    space: SpaceQuota = field(default_factory=SpaceQuota)
    window: SendWindow = field(init=False)

    def __post_init__(self) -> None:
        self.window = SendWindow(self.limits.inflight_bytes_max)

    # --- events from callers ---------------------------------------------------------------------

    def add(self, pending: Pending) -> Ended:
        """Queue a command, and return the commands that had to make room for it.

        Raises the error for `closed`, `LimitExceeded` if the command can never fit, or
        `Overloaded`. The command is then not queued.
        """
        if self.closed is not None:
            raise ending_error(self.closed, leader=self.leader)
        limits = self.limits
        if pending.size_bytes > limits.command_bytes_max:
            raise limits.too_large(pending.size_bytes)
        if self.is_held and pending.command[0] == TICK:
            self.counters.submitted += 1
            self._send_next(self._open_session(), pending)
            return []
        if self.backlog.is_standing and (
            refusal := self.backlog.admission.on_arrival(ticket_of(pending))
        ):
            raise refusal
        ended = self._make_room(pending) if len(self.waiting) >= limits.waiting_ops_max else []
        self.counters.submitted += 1
        self.waiting[pending] = None
        self.waiting_bytes += pending.size_bytes
        return ended

    def _make_room(self, pending: Pending) -> Ended:
        """Refuse the newest command of the longest flow, so that it cannot lock out the others."""
        text = (
            f"{len(self.waiting)} calls with {self.waiting_bytes} bytes are already waiting on "
            "this host; slow down, or raise waiting_ops_max"
        )
        refusal = Overloaded(text, leader=self.leader, retry_after=FULL_RETRY_AFTER_S)
        self.backlog.statistics.refused += 1
        longest = self.backlog.longest
        if self.backlog.is_standing and flow_of(pending.command) != longest:
            for other in islice(reversed(self.waiting), EVICTION_OPS_MAX):
                if flow_of(other.command) == longest:
                    return self._refuse([(other, refusal)])
        raise refusal

    def _refuse(self, ended: Ended) -> Ended:
        for pending, _ in ended:
            self.abandon(pending)
        self.counters.ended_without_answer += len(ended)
        return ended

    def abandon(self, pending: Pending) -> None:
        """Drop a command whose caller has left. The next batch acknowledges its sequence, after
        which late copies are ignored.
        """
        if pending in self.waiting:
            del self.waiting[pending]
            self.waiting_bytes -= pending.size_bytes
            if not self.waiting:
                self.backlog.on_empty()
        elif self.inflight.get(pending.sequence) is pending:
            self._forget(pending)
            if pending.copies:
                self.window.on_abandoned(pending)

    def on_deadline(self, pending: Pending) -> QuorateError:
        """Drop a command that has timed out, and return the error for its caller."""
        backlog, ticket = self.backlog, ticket_of(pending)
        is_moving = backlog.is_standing and backlog.served_at > ticket.came_at
        was_crowded_out = is_moving and pending in self.waiting
        if is_moving and pending.copies:
            backlog.admission.on_finish(ticket, pending.sent_at, pending.deadline)
        self.abandon(pending)
        self.counters.ended_without_answer += 1
        if pending.copies > 0:
            return ending_error(Failure.TIMEOUT_SENT, leader=self.leader, detail=self.why_slow())
        if self.leader is None:
            return self._no_leader_error()
        if was_crowded_out:
            return backlog.admission.on_expired(ticket, pending.deadline)
        if pending.refused is not None:
            error = pending.refused.error
            if issubclass(error, Overloaded):
                return OverloadTimeout(
                    pending.refused.text, leader=self.leader, retry_after=FULL_RETRY_AFTER_S
                )
        return ending_error(Failure.TIMEOUT_UNSENT, leader=self.leader, detail=self.why_slow())

    # --- sending ----------------------------------------------------------------------------------

    def take(self, now: float) -> tuple[list[Batch], Ended]:
        """Return the batches to send, oldest first, and the commands whose turn came too late.

        Nothing is sent without a leader or in a backoff.
        """
        may_admit = bool(self.waiting) and not self.is_held
        if self.leader is None or now < self.hold_until or not (self.again or may_admit):
            return [], []
        session = self._open_session()
        chosen: list[Pending] = []
        if self.again:
            chosen = [self.again[sequence] for sequence in sorted(self.again)]
            self.again.clear()
            self.counters.resent += sum(pending.sends > 0 for pending in chosen)
        admitted, late = self._admit(session, now) if may_admit else ([], [])
        chosen += admitted
        for pending in chosen:
            pending.copies += 1
            pending.sends += 1
            pending.sent_at = now
        batches = self._cut(session, chosen)
        self.counters.batches += len(batches)
        return batches, late

    def _cut(self, session: Session, chosen: list[Pending]) -> list[Batch]:
        """Split the commands into batches within the limits.

        Until the session is confirmed, every batch starts with its opening command, so that a lost
        batch cannot leave the next one without a session. That command is applied only once.
        """
        limits, ack_low, opening = self.limits, self.ack_low, session.opening
        batch_bytes_max = min(limits.batch_bytes_max, self.window.batch_bytes)
        batches: list[Batch] = []
        members: list[Pending] = []
        size_bytes = 0
        for pending in chosen:
            if not members or (
                len(members) >= limits.batch_ops_max
                or size_bytes + pending.size_bytes > batch_bytes_max
            ):
                members = [] if opening is None or pending is opening else [opening]
                batches.append(Batch(session.id, ack_low, members))
                size_bytes = 0
            members.append(pending)
            size_bytes += pending.size_bytes
        return batches

    def _admit(self, session: Session, now: float) -> tuple[list[Pending], Ended]:
        """Move the commands that fit the window from `waiting` to `inflight`, and number them."""
        limits, backlog = self.limits, self.backlog
        if backlog.is_standing and now >= backlog.reorder_at:
            self.waiting = dict.fromkeys(backlog.reorder(self.waiting, now))
        room_ops = limits.inflight_ops_max - len(self.inflight)
        ahead_bytes = self.inflight_bytes + self.window.abandoned_bytes
        room_bytes = self.window.size_bytes - ahead_bytes
        inflight = self.inflight
        # One command of any size may go, also now and then in case the abandoned ones were lost.
        is_free = not inflight and (not ahead_bytes or now >= self.sent_at + limits.silence_s)
        ahead_s = now - (next(iter(inflight.values())).sent_at or now) if inflight else 0.0
        sequence = session.next_sequence
        admitted: list[Pending] = []
        late: Ended = []
        moved_bytes, is_limited = 0, self.space.is_limited
        for pending in self.waiting:
            size_bytes = pending.size_bytes
            if room_ops <= 0 or (room_bytes < size_bytes and (admitted or not is_free)):
                break
            refusal = backlog.is_standing and backlog.admission.on_start(ticket_of(pending), now)
            if is_limited and not refusal and self.space.adds_data(pending.command):
                refusal = self.space.try_charge(size_bytes)
            if refusal:
                late.append((pending, refusal))
                continue
            room_ops -= 1
            room_bytes -= size_bytes
            moved_bytes += size_bytes
            pending.sequence = sequence
            pending.ahead_bytes, pending.ahead_s = ahead_bytes + moved_bytes, ahead_s
            inflight[sequence] = pending
            sequence += 1
            admitted.append(pending)
        if late:
            self._refuse(late)
        session.next_sequence = sequence
        self.inflight_bytes += moved_bytes
        if admitted:
            self.sent_at = now
        if len(admitted) == len(self.waiting):
            self.waiting.clear()
            self.waiting_bytes = 0
            if self.backlog.is_standing:
                self.backlog.on_empty()
        else:
            backlog.is_standing = True
            for pending in admitted:
                del self.waiting[pending]
            self.waiting_bytes -= moved_bytes
        return admitted, late

    def _open_session(self) -> Session:
        """Return the current session, or start one whose opening command is sent first."""
        if self.session is not None:
            return self.session
        self.counters.sessions += 1
        session = self.session = Session(self.new_session_id())
        opening = Pending(
            self.open_command(session.id), COMMAND_OVERHEAD_BYTES, self.make_waiter(), float("inf")
        )
        session.opening = opening
        self._send_next(session, opening)
        return session

    def _send_next(self, session: Session, pending: Pending) -> None:
        """Put a command into the next batch, ahead of the waiting ones and whatever the window."""
        pending.sequence = session.next_sequence
        session.next_sequence += 1
        self.inflight[pending.sequence] = self.again[pending.sequence] = pending
        self.inflight_bytes += pending.size_bytes

    @property
    def ack_low(self) -> int:
        """The lowest sequence that awaits its result. Lower ones are settled or abandoned."""
        for sequence in self.inflight:
            return sequence
        return self.session.next_sequence if self.session is not None else 1

    # --- responses --------------------------------------------------------------------------------

    def on_results(
        self, results: Iterable[tuple[int, int, Any]], now: float
    ) -> list[tuple[Pending, Any]]:
        """Take all sessions' new results, and return this session's commands in order."""
        if self.session is None:
            return []
        mine = self.session.id
        inflight = self.inflight
        settled: list[tuple[Pending, Any]] = []
        freed_bytes = 0
        for session, sequence, result in results:
            if session != mine:
                continue
            pending = inflight.pop(sequence, None)
            if pending is None:
                self.window.on_passed(sequence)
                continue
            freed_bytes += pending.size_bytes
            settled.append((pending, result))
        if settled:
            self.inflight_bytes -= freed_bytes
            self.counters.answered += len(settled)
            self.backoffs = 0
            self.answered_sequence, self.queued_at = settled[-1][0].sequence, now
            latency = now - settled[0][0].sent_at
            self.silence_s = max(0.9 * self.silence_s + 0.4 * latency, 1.5 * latency)
            self.window.on_result(settled[-1][0], now)
            self.backlog.served_at = now
            if self.backlog.is_standing:
                for pending, _ in settled:
                    self.backlog.admission.on_finish(ticket_of(pending), pending.sent_at, now)
            if self.again:
                for pending, _ in settled:
                    self.again.pop(pending.sequence, None)
            session_now = self.session
            if session_now.opening is not None and session_now.opening.sequence not in inflight:
                session_now.opening, session_now.opened = None, True
        return settled

    def on_session_expired(self, pendings: Sequence[Pending]) -> Ended:
        """Start a new session after the state machine answered these commands with "session
        expired".

        A command whose only copy got this result was not applied, so it is resent in the new
        session. Any other copy may have been applied, so such a command ends with an unknown
        outcome.
        """
        stale = dict.fromkeys(pendings)
        stale.update(dict.fromkeys(self.inflight.values()))
        ended: Ended = []
        renewed: dict[Pending, None] = {}
        answered = set(map(id, pendings))
        opening = self.session.opening if self.session is not None else None
        for pending in stale:
            if pending is opening:
                continue
            unknown_copies = pending.copies - (1 if id(pending) in answered else 0)
            if unknown_copies > 0:
                self.counters.ended_without_answer += 1
                ended.append((pending, ending_error(Failure.SESSION_LOST_SENT, leader=self.leader)))
            else:
                pending.copies = pending.sequence = 0
                renewed[pending] = None
        self.inflight.clear()
        self.again.clear()
        self.inflight_bytes = 0
        self.window.forget_abandoned()
        self.session = None
        self.waiting_bytes += sum(pending.size_bytes for pending in renewed)
        self.waiting = {**renewed, **self.waiting}
        return ended

    def on_refused(self, session: int, sequences: list[int], refusal: Any, now: float) -> Ended:
        """Handle the refusal of one copy of the batch with these commands."""
        row = row_of(refusal)
        self.counters.refused += 1
        ended: Ended = []
        if self.session is None or session != self.session.id:
            return ended
        for pending in filter(None, map(self.inflight.get, sequences)):
            if pending.copies > 0:
                pending.copies -= 1
            pending.refused = row
            if row.is_resent or pending is self.session.opening:
                self.again[pending.sequence] = pending
            elif pending.copies == 0:
                self._forget(pending)
                self.counters.ended_without_answer += 1
                ended.append((pending, refusal_error(refusal, leader=self.leader)))
        self.backoffs += 1
        self.hold_until = now + backoff_s(self.backoffs, BACKOFF_FIRST_S, BACKOFF_MAX_S)
        return ended

    def on_leader(self, leader: str | None, now: float) -> None:
        """Resend all unanswered commands, because the old leader may have lost them."""
        if leader is None and self.leader is not None:
            self.no_leader_since = now
        self.leader = leader
        if leader is not None:
            self.hold_until = 0.0
            self.backoffs = 0
            self.window.forget_abandoned()
            self.resend_all()

    def resend_all(self) -> None:
        """Resend all unanswered commands, after a leader change or an installed snapshot."""
        self.again.update(self.inflight)

    def on_sweep(self, now: float) -> Ended:
        """Resend overdue commands, and fail those that have waited too long for a leader."""
        if self.is_removed():
            return self._end_unsent()
        if self.leader is None:
            waited_s = now - self.no_leader_since
            if waited_s < self.limits.leader_wait_s and not self.storage_full:
                return []
            return self._end_unsent()
        if now < self.silence_check_at:
            return []
        self.silence_check_at = now + SILENCE_CHECK_S
        silence_s = min(max(self.limits.silence_s, self.silence_s), SILENCE_MAX_S)
        if self.has_backlog(self.leader):
            self.queued_at = now
        for sequence, pending in self.inflight.items():
            # A command is not overdue while earlier ones are under way: a copy would fill the link.
            queued_at = self.queued_at if sequence > self.answered_sequence else 0.0
            transfer_s = min(pending.ahead_bytes / SLOW_BYTES_PER_S, TRANSFER_MAX_S)
            if now - max(pending.sent_at, queued_at) >= (silence_s + transfer_s) * min(
                pending.sends, 4
            ):
                self.again[sequence] = pending
        return []

    def _end_unsent(self) -> Ended:
        unsent = [*self.waiting, *(p for p in self.inflight.values() if p.copies == 0)]
        opening = self.session.opening if self.session is not None else None
        refused = (pending for pending in unsent if pending is not opening)
        return self._refuse([(pending, self._no_leader_error()) for pending in refused])

    def close(self, unsent: Failure, sent: Failure) -> Ended:
        """Reject new commands, and end the others: with `sent` if a copy is in flight, else
        `unsent`.
        """
        self.closed = unsent
        opening = self.session.opening if self.session is not None else None
        ended: Ended = []
        for pending in [*self.waiting, *self.inflight.values()]:
            if pending is not opening:
                ending = sent if pending.copies > 0 else unsent
                ended.append((pending, ending_error(ending, leader=self.leader)))
        self.counters.ended_without_answer += len(ended)
        self.waiting.clear()
        self.inflight.clear()
        self.again.clear()
        self.waiting_bytes = self.inflight_bytes = 0
        return ended

    @property
    def busy(self) -> bool:
        """Whether any command is waiting or in flight."""
        return bool(self.waiting or self.inflight)

    def _forget(self, pending: Pending) -> None:
        del self.inflight[pending.sequence]
        self.again.pop(pending.sequence, None)
        self.inflight_bytes -= pending.size_bytes

    def _no_leader_error(self) -> QuorateError:
        if self.is_removed():
            return ending_error(Failure.REMOVED_UNSENT)
        if self.storage_full:
            return ending_error(Failure.STORAGE_FULL)
        ending = Failure.NO_LEADER if self.quorum_reachable else Failure.NO_QUORUM
        return ending_error(ending, detail=self.why_no_leader() or "")

    def statistics(self) -> dict[str, object]:
        """Return the counters and the current queue sizes."""
        return {
            "waiting_ops": len(self.waiting),
            "waiting_bytes": self.waiting_bytes,
            "inflight_ops": len(self.inflight),
            "inflight_bytes": self.inflight_bytes,
            "window_bytes": self.window.size_bytes,
            **self.counters.totals(),
        }
