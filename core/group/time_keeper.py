"""The leader's side of cluster time: it reports the time, records it, and expires keys.

In each round the leader sends its time to the members, which answer with their wall clock and
their own count. A tick goes into the log only when keys are due, when the wall clocks have moved,
when the recorded time has become old, or when the history needs entries to shrink. A tick also
raises the group's command version.

Invariants: a leader decides nothing before it has applied all entries of earlier terms, and it
reports a new era only after the tick that begins it is committed.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple, cast

from quorate.core.errors import NotLeader, QuorateError
from quorate.core.group.cluster_time import ASK_TIME
from quorate.core.group.group import Group
from quorate.core.group.rpc import Reply
from quorate.core.machine import commands, results
from quorate.core.machine.timekeeping import TimeRecord
from quorate.core.system.clock import NO_TIMER
from quorate.core.version import COMMAND_VERSION_MIN

# --------------------------------------------------------------------------------------------------
# Decides what the voters' wall clocks say together, and how long the cluster was down.

ASKERS_PER_HOST_MAX: Final = 256
AGREEMENT_MS: Final = 5000
"""Wall clocks agree if they differ by no more than this."""
OFFSET_PRECISION_MS: Final = 100
"""A smaller change of the wall clocks is not worth a log entry."""


class Span(NamedTuple):
    """Bounds of a wall clock reading, in Unix milliseconds."""

    low_ms: int
    high_ms: int


def agreed(readings: Collection[Span], quorum: int) -> Span | None:
    """Return the time by a majority's clocks, or None if no majority agrees.

    A majority has reached the lower bound, and a majority has not passed the upper one.
    """
    lows = sorted(one.low_ms for one in readings)
    highs = sorted(one.high_ms for one in readings)
    if all(last - first > AGREEMENT_MS for first, last in zip(lows, lows[quorum - 1 :])):  # noqa: B905
        return None
    return Span(lows[-quorum], highs[quorum - 1])


def resume(record: TimeRecord, readings: Collection[Span], quorum: int) -> tuple[int, bool]:
    """Choose the time when no host is counting: at bootstrap, or after all hosts were down.

    Returns:
        The time, and whether it continues the era of `record`.
    """
    wall = agreed(readings, quorum)
    if not record.era:
        # Deadlines that earlier releases stored are Unix times: in doubt, be late for them.
        return max(1, (min(readings) if wall is None else wall).low_ms), False
    if wall is not None and record.wall_offset_ms is not None:
        ms = wall.low_ms - record.wall_offset_ms
        if ms >= record.ms - AGREEMENT_MS:
            return max(ms, record.ms), True
    # Drop the downtime permanently: added later, it would shorten durations started since.
    return record.ms, False


def wall_offset_ms(stored_ms: int | None, wall: Span | None, now_ms: int) -> int | None:
    """Return the offset of Unix time from cluster time that the group should store."""
    if wall is None:
        return stored_ms
    low_ms, high_ms = wall.low_ms - now_ms, wall.high_ms - now_ms
    if low_ms - OFFSET_PRECISION_MS <= (stored_ms or 0) <= high_ms + OFFSET_PRECISION_MS:
        return stored_ms or 0
    return high_ms  # the upper bound, so that a downtime is never overestimated


# --------------------------------------------------------------------------------------------------
# The leader's side of cluster time: it reports the time, records it, and expires keys.

REPORT: Final = "time.report"
WORK: Final = "recording cluster time and expiring keys"
ROUND_S: Final = 1.0
RETRY_S: Final = 0.05
ANSWER_TIMEOUT_S: Final = 1.0
TICK_TIMEOUT_S: Final = 5.0
BUSY_TICK_MS: Final = 5000
IDLE_TICK_MS: Final = 60_000
EXPIRY_PAUSE_S: Final = 0.05
"""Keys that expire within this time share a tick."""


@dataclass(slots=True)
class _Round:
    """The answers so far. Times are kept relative to the leader's monotonic clock."""

    voters: Sequence[str]
    waiting: set[str]
    walls: list[Span] = field(default_factory=list[Span])
    counts_ms: list[int] = field(default_factory=list[int])

    @property
    def quorum(self) -> int:
        return len(self.voters) // 2 + 1


class TimeKeeper:
    """One per host. It answers the leader, and does the leader's work while the host leads.

    Args:
        group: This host's access to the group.
        members: Returns the other members, and all voters.
    """

    def __init__(
        self, group: Group, members: Callable[[], tuple[Sequence[str], Sequence[str]]]
    ) -> None:
        self._group = group
        self._members = members
        self._term = 0
        """The term in which this host leads and has applied all earlier entries."""
        self._round: _Round | None = None
        self._round_timer = NO_TIMER
        self._expiry_timer = NO_TIMER
        self._expiry_ms = 0
        self._is_ticking = False
        self._tick_index = 0
        self._askers: dict[str, list[Reply]] = {}
        group.requests.handle(REPORT, self._on_report)
        group.requests.handle(ASK_TIME, self._on_ask)

    # --- events ----------------------------------------------------------------------------------

    def on_leader(self) -> None:
        """The leader or its term changed."""
        self.stop()
        group, term = self._group, self._group.term

        def confirmed(index: int | None, refusal: object) -> None:
            if group.stopped or not group.leads or group.term != term or self._term:
                return
            if index is None:
                self._plan_round(RETRY_S, self.on_leader)
            else:
                self._term = term
                self._begin_round()

        if group.leads and not group.stopped:
            group.read_index(confirmed)

    def on_members(self) -> None:
        """A member was added or has connected: it should not wait a whole round for the time."""
        if self._term:
            self._round = None
            self._plan_round(0, self._begin_round)

    def on_applied(self) -> None:
        """An entry was applied; it may have set an earlier deadline than the planned one."""
        if self._term and (due_ms := self._group.machine.entry_deadline_ms):
            self._plan_expiry(due_ms)

    def stop(self) -> None:
        """Stop the leader's work. Safe to call twice."""
        self._round_timer.cancel()
        self._expiry_timer.cancel()
        self._round_timer = self._expiry_timer = NO_TIMER
        self._term, self._round = 0, None
        self._answer(NotLeader("this host is not the leader", leader=self._group.leader))

    def _on_report(self, peer: str, args: list[Any], reply: Reply) -> None:
        """[era, time] -> [wall clock, era, time]. Era 0 means that the sender is not counting."""
        time, (era, ms) = self._group.time, map(int, args)
        if era:
            time.follow(era, ms)
        reply([int(1000 * self._group.clock.wall()), time.era, time.now_ms()])

    def _on_ask(self, peer: str, args: list[Any], reply: Reply) -> None:
        """[] -> [era, time]. After a downtime, the first batch of expired keys is deleted first."""
        if not self._group.leads:
            reply(NotLeader("this host is not the leader", leader=self._group.leader))
            return
        self._askers[peer] = [*self._askers.get(peer, ())[-ASKERS_PER_HOST_MAX:], reply]
        if self._term and not self._is_ticking:
            self._answer_if_known()

    def _answer_if_known(self) -> None:
        if self._group.time.era:
            self._answer([self._group.time.era, self._group.time.now_ms()])

    def _answer(self, answer: object) -> None:
        askers, self._askers = self._askers, {}
        for replies in askers.values():
            for reply in replies:
                reply(answer)

    # --- rounds ----------------------------------------------------------------------------------

    def _monotonic_ms(self) -> int:
        return int(1000 * self._group.clock.monotonic())

    def _plan_round(self, delay_s: float, begin: Callable[[], None]) -> None:
        self._round_timer.cancel()
        self._round_timer = self._group.scheduler.call_later(delay_s, begin)

    def _begin_round(self) -> None:
        group = self._group
        if self._round is not None:
            self._conclude(self._round)
        self._plan_round(ROUND_S, self._begin_round)
        group.timers.reschedule()  # the scheduler's clock stands still while a machine is suspended
        others, voters = self._members()
        now_ms, wall_ms = self._monotonic_ms(), int(1000 * group.clock.wall())
        round_ = self._round = _Round(voters, set())
        if group.host_id in voters:
            round_.walls.append(Span(wall_ms - now_ms, wall_ms - now_ms))
        report = [group.time.era, group.time.now_ms()]
        for peer in others:
            with suppress(QuorateError):  # the member cannot be reached
                answer = group.requests.ask_nowait(peer, REPORT, report, ANSWER_TIMEOUT_S)
                answer.add_done_callback(partial(self._on_answer, round_, peer, now_ms))
                round_.waiting.add(peer)
        if not round_.waiting:
            self._conclude(round_)

    def _on_answer(self, round_: _Round, peer: str, asked_ms: int, answer: Any) -> None:
        round_.waiting.discard(peer)
        now_ms, group = self._monotonic_ms(), self._group
        if not answer.cancelled() and answer.exception() is None:
            with suppress(TypeError, ValueError):
                wall_ms, era, ms = map(int, answer.result())
                if peer in round_.voters and now_ms - asked_ms <= 1000 * ANSWER_TIMEOUT_S:
                    round_.walls.append(Span(wall_ms - now_ms, wall_ms - asked_ms))
                if era and era == group.machine.time.era:
                    round_.counts_ms.append(ms - now_ms)
        is_urgent = not group.time.era and agreed(round_.walls, round_.quorum)
        if round_ is self._round and (is_urgent or not round_.waiting):
            self._conclude(round_)

    def _conclude(self, round_: _Round) -> None:
        self._round = None
        group, at_ms = self._group, self._monotonic_ms()
        time, record = group.time, group.machine.time
        if self._is_ticking:
            return
        walls = [Span(low + at_ms, high + at_ms) for low, high in round_.walls]
        wall = agreed(walls, round_.quorum)
        if not time.era:
            if round_.counts_ms:
                ms, continues = max(round_.counts_ms) + at_ms, True
            elif len(walls) >= round_.quorum:
                ms, continues = resume(record, walls, round_.quorum)
            else:
                return
            if not continues:
                self._tick(self._term, ms, wall_offset_ms(None, wall, ms))
                return
            time.follow(record.era, ms)
            self._plan_round(0, self._begin_round)
        now_ms = time.now_ms()
        offset_ms = wall_offset_ms(record.wall_offset_ms, wall, now_ms)
        # Without agreeing wall clocks, a restart loses the time since the last tick.
        is_idle = wall is not None and group.applied_index == self._tick_index
        is_old = now_ms - record.ms >= (IDLE_TICK_MS if is_idle else BUSY_TICK_MS)
        has_work = group.machine.is_trimming_events or group.versions.next_version()
        if is_old or offset_ms != record.wall_offset_ms or has_work:
            self._tick(record.era, now_ms, offset_ms)
        else:
            self._expire()
        if not self._is_ticking:
            self._answer_if_known()

    # --- ticks -----------------------------------------------------------------------------------

    def _plan_expiry(self, due_ms: int) -> None:
        if self._expiry_timer is not NO_TIMER:
            if self._expiry_ms <= due_ms:
                return
            self._expiry_timer.cancel()
            self._expiry_timer = NO_TIMER
        wait_s = (due_ms - self._group.time.now_ms()) / 1000
        if wait_s <= ROUND_S:  # otherwise a later round plans it
            self._expiry_ms, wait_s = due_ms, max(wait_s, EXPIRY_PAUSE_S)
            self._expiry_timer = self._group.scheduler.call_later(wait_s, self._on_expiry_timer)

    def _on_expiry_timer(self) -> None:
        self._expiry_timer = NO_TIMER
        self._expire()

    def _expire(self) -> None:
        group = self._group
        if self._is_ticking or not group.time.era:
            return
        due_ms, now_ms = group.machine.next_deadline_ms(), group.time.now_ms()
        if due_ms is not None and due_ms <= now_ms:
            self._tick(group.time.era, now_ms, group.machine.time.wall_offset_ms)
        elif due_ms is not None:
            self._plan_expiry(due_ms)

    def _tick(self, era: int, ms: int, offset_ms: int | None) -> None:
        group = self._group
        version = group.versions.next_version()
        if not version and group.machine.command_version < COMMAND_VERSION_MIN:
            group.versions.is_raise_blocked = True  # any batch would prevent the rollback
            return
        group.versions.use(version)
        command = commands.tick(self._term, era, ms, offset_ms, version)
        try:
            pending = group.submitter.submit_nowait(command, 32, TICK_TIMEOUT_S)
        except QuorateError as error:
            group.error_log.ended(WORK, error)
            return
        self._is_ticking = True
        done = partial(self._on_ticked, era, ms - self._monotonic_ms())
        cast(Any, pending.waiter).add_done_callback(done)

    def _on_ticked(self, era: int, since_monotonic_ms: int, done: Any) -> None:
        self._is_ticking = False
        group = self._group
        if done.cancelled():
            return
        if (error := done.exception()) is not None:
            if self._term:
                group.error_log.ended(WORK, error)  # the next round retries
            return
        group.error_log.succeeded(WORK)
        self._tick_index, _, answer = done.result()
        is_new_era = not results.is_failed(answer) and group.time.era != era
        if is_new_era:
            group.time.follow(era, since_monotonic_ms + self._monotonic_ms())
        if not self._term:
            return
        self._answer_if_known()
        if is_new_era or not group.time.era:
            self._plan_round(0, self._begin_round)
        due_ms = group.machine.next_deadline_ms()
        if due_ms is not None and due_ms <= group.machine.time.ms:
            self._expire()  # the batch was full
        elif due_ms is not None:
            self._plan_expiry(due_ms)
