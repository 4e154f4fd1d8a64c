"""Linearizable reads by ReadIndex, where one quorum round serves all waiting reads.

A read may be served only by a round that started after the read was called. Reads from the same
event loop iteration share a round. At most `ROUNDS_MAX` rounds are in flight, and later reads wait
for the next one. A refused or unanswered round is retried until its reads time out. A read has no
effect, so its errors always have a definite outcome.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Protocol

from quorate.core.errors import QuorateError
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.failure_rules import Failure, ending_error, refusal_error, row_of
from quorate.core.group.pending import Waiter
from quorate.core.structures.histogram import Histogram
from quorate.core.system.clock import Clock, Scheduler

ROUNDS_MAX = 4
ROUND_SILENCE_S = 0.5
RETRY_PAUSE_S = 0.02


class ReadDriver(Protocol):
    """The part of the Raft driver that gives read points."""

    def read_index(self, done: Callable[[int | None, Any], None]) -> None: ...


class Read:
    """One caller that waits for a read point."""

    __slots__ = ("bucket", "called_at", "reads", "waiter")

    def __init__(self, reads: Reads, waiter: Waiter, called_at: float) -> None:
        self.reads = reads
        self.waiter = waiter
        self.called_at = called_at
        self.bucket: dict[Any, None] | None = None

    def on_deadline(self, now: float) -> None:
        self.reads.on_deadline(self)


@dataclass(slots=True, eq=False)
class _Round:
    started: float
    members: dict[Read, None] = field(default_factory=dict[Read, None])


@dataclass(eq=False, repr=False, kw_only=True)
class Reads:
    """Batches reads into ReadIndex rounds. It is used from one event loop."""

    driver: ReadDriver
    clock: Clock
    scheduler: Scheduler
    deadlines: Deadlines
    make_future: Callable[[], asyncio.Future[int]]
    leader_wait_s: float = 3.0

    def __post_init__(self) -> None:
        self._waiting: dict[Read, None] = {}
        self._rounds: dict[_Round, None] = {}
        self._hold_until = 0.0
        self._flush_planned = False
        self._leader: str | None = None
        self._no_leader_since = self.clock.monotonic()
        self.quorum_reachable = True
        self.is_held = False
        """Whether reads wait, because this host's state is below `COMMAND_VERSION_MIN`."""
        self.why_no_leader: Callable[[], str | None] = lambda: None
        self.is_removed: Callable[[], bool] = lambda: False
        self.why_slow: Callable[[], str] = lambda: ""
        self._closed: Failure | None = None
        self._reads_total = 0
        self._rounds_total = 0
        self.latency = Histogram()
        """The time from a call to its read point. All reads of a round count as its oldest read."""
        self.deadlines.watch(self)

    async def wait_read_point(self, timeout_s: float) -> int:
        """Wait until the local state has every write acknowledged before this call, and return the
        index.

        Raises `Timeout`, `NoLeader`, `NoQuorum` or `Stopped`.
        """
        waiter = self.make_future()
        read = self.enter(timeout_s, waiter)
        try:
            return await waiter
        except asyncio.CancelledError:
            self.leave(read)
            raise

    def enter(self, timeout_s: float, waiter: Waiter) -> Read:
        """Like `wait_read_point`, but give the outcome to `waiter`, which must not raise."""
        if self._closed is not None:
            raise ending_error(self._closed)
        now = self.clock.monotonic()
        read = Read(self, waiter, now)
        read.bucket = self.deadlines.add(now + timeout_s, read)
        self._waiting[read] = None
        self._reads_total += 1
        self._plan_flush()
        return read

    def leave(self, read: Read) -> None:
        """Drop a read whose caller is no longer waiting."""
        self._waiting.pop(read, None)
        for round_ in self._rounds:
            round_.members.pop(read, None)
        if read.bucket is not None:
            read.bucket.pop(read, None)

    def on_deadline(self, read: Read) -> None:
        ending = self._why_no_leader() if self._leader is None else Failure.TIMEOUT_READ
        self._end(read, ending_error(ending, leader=self._leader, detail=self.why_slow()))

    def _why_no_leader(self) -> Failure:
        if self.is_removed():
            return Failure.REMOVED_UNSENT
        return Failure.NO_LEADER if self.quorum_reachable else Failure.NO_QUORUM

    def on_leader_change(self, leader: str | None) -> None:
        """Move all reads to the next round, because the old leader may never answer."""
        if leader is None and self._leader is not None:
            self._no_leader_since = self.clock.monotonic()
        self._leader = leader
        self._hold_until = 0.0
        for round_ in list(self._rounds):
            self._give_up(round_)
        self._plan_flush()

    def release(self) -> None:
        """Start a round for the reads that were held."""
        self.is_held = False
        self._plan_flush()

    def on_sweep(self, now: float) -> bool:
        for round_ in [r for r in self._rounds if now - r.started > ROUND_SILENCE_S]:
            self._give_up(round_)
        is_overdue = self._leader is None and now - self._no_leader_since > self.leader_wait_s
        if is_overdue or self.is_removed():
            ending = self._why_no_leader()
            for read in list(self._waiting):
                self._end(read, ending_error(ending, detail=self.why_no_leader() or ""))
        self._flush()
        return bool(self._waiting or self._rounds)

    def _plan_flush(self) -> None:
        if not self._flush_planned and self._waiting:
            self._flush_planned = True
            self.scheduler.call_soon(self._on_turn)

    def _on_turn(self) -> None:
        self._flush_planned = False
        self._flush()

    def _flush(self) -> None:
        if not self._waiting or len(self._rounds) >= ROUNDS_MAX or self._leader is None:
            return
        now = self.clock.monotonic()
        if self.is_held or now < self._hold_until:
            return
        round_ = _Round(now, self._waiting)
        self._waiting = {}
        self._rounds[round_] = None
        self._rounds_total += 1
        self.driver.read_index(lambda index, refusal: self._on_round(round_, index, refusal))

    def _on_round(self, round_: _Round, index: int | None, refusal: Any) -> None:
        if round_ in self._rounds:
            del self._rounds[round_]
        elif index is None:
            return  # its reads have moved to another round
        else:  # a late answer is valid, and with a slow leader every answer is late
            for read in round_.members:
                self.leave(read)
        if index is None:
            self._on_refused(round_, refusal)
            return
        if round_.members:
            waited_s = self.clock.monotonic() - next(iter(round_.members)).called_at
            self.latency.observe(waited_s, len(round_.members))
        for read in round_.members:
            if read.bucket is not None:
                read.bucket.pop(read, None)
            if not read.waiter.done():
                read.waiter.set_result(index)
        self._plan_flush()

    def _on_refused(self, round_: _Round, refusal: Any) -> None:
        if not row_of(refusal).is_resent:
            for read in list(round_.members):
                self._end(read, refusal_error(refusal, leader=self._leader))
            return
        self._hold_until = self.clock.monotonic() + RETRY_PAUSE_S
        self._waiting = {**round_.members, **self._waiting}

    def _give_up(self, round_: _Round) -> None:
        """Move the round's reads to the next round, which is valid because it starts later."""
        del self._rounds[round_]
        self._waiting = {**round_.members, **self._waiting}

    def _end(self, read: Read, error: QuorateError) -> None:
        self.leave(read)
        if not read.waiter.done():
            read.waiter.set_exception(error)

    def stop(self, ending: Failure = Failure.STOP_UNSENT) -> None:
        """Fail all waiting reads and reject new ones."""
        self._closed = ending
        for round_ in list(self._rounds):
            self._give_up(round_)
        for read in list(self._waiting):
            self._end(read, ending_error(ending))

    def statistics(self) -> dict[str, object]:
        return {
            "waiting": len(self._waiting),
            "rounds_out": len(self._rounds),
            "reads_total": self._reads_total,
            "rounds_total": self._rounds_total,
        }
