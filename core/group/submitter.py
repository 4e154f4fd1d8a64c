"""The I/O half of the proposer: it sends batches of commands and resolves the callers' futures.

All decisions are in `proposer.py`. One `call_soon` per event loop iteration collects the submitted
commands. One coarse timer (`deadlines.py`) handles timeouts and resends. A cancelled caller
abandons its command immediately.
"""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

from quorate.core.errors import QuorateError
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.failure_rules import Failure
from quorate.core.group.pending import (
    COMMAND_OVERHEAD_BYTES,
    Ended,
    Pending,
    ProposerLimits,
    Waiter,
)
from quorate.core.group.proposer import Proposer
from quorate.core.structures.histogram import Histogram
from quorate.core.system.clock import Clock, Scheduler

Applied = tuple[int, int, Any]
"""(index, term, result): a command's log position and the state machine's result."""


class SubmitDriver(Protocol):
    """The part of the Raft driver that takes commands."""

    def submit(self, batch: bytes, on_refused: Callable[[Any], None]) -> None: ...


EncodeBatch = Callable[[int, int, Sequence[tuple[Any, ...]], Sequence[bytes]], bytes]
"""(session, ack_low, [(sequence, operation, *arguments)], fences) -> bytes"""


@dataclass(eq=False, repr=False, kw_only=True)
class Submitter:
    """Submits commands and resolves their futures. It is used from one event loop.

    `encode` serialises a batch. `is_session_expired` recognises the state machine's result for a
    session that it has dropped.
    """

    driver: SubmitDriver
    encode: EncodeBatch
    open_command: Callable[[int], tuple[Any, ...]]
    is_session_expired: Callable[[Any], bool]
    new_session_id: Callable[[], int]
    clock: Clock
    scheduler: Scheduler
    deadlines: Deadlines
    make_future: Callable[[], asyncio.Future[Applied]]
    limits: ProposerLimits | None = None
    storage_full: Callable[[], bool] = lambda: False

    def __post_init__(self) -> None:
        self.proposer = Proposer(
            self.limits or ProposerLimits(),
            self.new_session_id,
            self.open_command,
            make_waiter=Future,  # unlike asyncio's, it logs no error that nobody has read
            no_leader_since=self.clock.monotonic(),
        )
        self._flush_planned = False
        self.latency = Histogram()
        """The time from a call to its result, taken from the oldest command of each entry."""
        self.damage: dict[str, str] = {}
        """The known damage of this host's state. The host sets it and `check`."""
        self.check: Callable[[tuple[Any, ...]], object] = lambda _: None
        """Raises for a command that the damage would keep this host from applying."""
        self.deadlines.watch(self)

    def submit_nowait(
        self,
        command: tuple[Any, ...],
        size_bytes: int,
        timeout_s: float,
        fence: bytes = b"",
        waiter: Waiter | None = None,
    ) -> Pending:
        """Queue `command`, or raise `Overloaded` or `Stopped`.

        `size_bytes` is the approximate size of the arguments. The waiter, by default a new future,
        gets (index, term, result), or `NotCommitted`, `OutcomeUnknown` or `SessionExpired`. It is
        called while an entry is being applied, so it must not raise.
        """
        if self.damage:
            self.check(command)
        now = self.clock.monotonic()
        deadline = now + timeout_s
        size_bytes += COMMAND_OVERHEAD_BYTES + len(fence)
        waiter = waiter or self.make_future()
        pending = Pending(command, size_bytes, waiter, deadline, self, now, fence)
        if evicted := self.proposer.add(pending):
            self._end(evicted)
        pending.bucket = self.deadlines.add(deadline, pending)
        if not self._flush_planned:
            self._flush_planned = True
            self.scheduler.call_soon(self._flush)
        return pending

    def abandon(self, pending: Pending) -> None:
        """Drop a command whose caller is no longer waiting."""
        self.proposer.abandon(pending)
        if pending.bucket is not None:
            pending.bucket.pop(pending, None)
        self._plan_flush()

    # --- hooks of the driver ---------------------------------------------------------------------

    def on_applied(self, index: int, term: int, results: Sequence[tuple[int, int, Any]]) -> None:
        """Resolve this host's commands in an applied entry."""
        now = self.clock.monotonic()
        settled = self.proposer.on_results(results, now)
        if not settled:
            return
        for uncalled, (pending, _) in enumerate(settled):
            if pending.called_at is not None:
                self.latency.observe(now - pending.called_at, len(settled) - uncalled)
                break
        expired: list[Pending] = []
        is_session_expired = self.is_session_expired
        for pending, result in settled:
            if is_session_expired(result):
                expired.append(pending)
                continue
            bucket = pending.bucket
            if bucket is not None:
                bucket.pop(pending, None)
            waiter = pending.waiter
            if not waiter.done():
                waiter.set_result((index, term, result))
        if expired:
            self._end(self.proposer.on_session_expired(expired))
        if self.proposer.waiting or expired:
            self._plan_flush()

    def on_leader_change(self, leader: str | None) -> None:
        self.proposer.on_leader(leader, self.clock.monotonic())
        self._plan_flush()

    def release(self) -> None:
        """Send the commands that were held."""
        self.proposer.is_held = False
        self._plan_flush()

    def on_snapshot_installed(self) -> None:
        """Resend all commands, because the snapshot may have skipped their entries.

        The state machine's session table has the results of those that were applied.
        """
        self.proposer.resend_all()
        self._plan_flush()

    # --- time ------------------------------------------------------------------------------------

    def on_deadline(self, pending: Pending, now: float) -> None:
        self._end([(pending, self.proposer.on_deadline(pending))])

    def on_sweep(self, now: float) -> bool:
        self.proposer.storage_full = self.storage_full()
        self._end(self.proposer.on_sweep(now))
        self._send(now)
        return self.proposer.busy

    # --- sending ---------------------------------------------------------------------------------

    def _plan_flush(self) -> None:
        if not self._flush_planned and self.proposer.busy:
            self._flush_planned = True
            self.scheduler.call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_planned = False
        self._send(self.clock.monotonic())
        if self.proposer.busy:
            self.deadlines.wake()

    def _send(self, now: float) -> None:
        batches, late = self.proposer.take(now)
        for batch in batches:
            data = self.encode(batch.session, batch.ack_low, batch.commands(), batch.fences())
            # A follower keeps the callback for seconds, so it must not hold the commands.
            sequences = [pending.sequence for pending in batch.members]
            self.driver.submit(data, partial(self.on_refused, batch.session, sequences))
        if late:
            self._end(late)

    def on_refused(self, session: int, sequences: list[int], refusal: Any) -> None:
        self._end(self.proposer.on_refused(session, sequences, refusal, self.clock.monotonic()))

    def _end(self, ended: Ended) -> None:
        for pending, error in ended:
            if pending.bucket is not None:
                pending.bucket.pop(pending, None)
            if not pending.waiter.done():
                pending.waiter.set_exception(error)

    # --- shutdown ---------------------------------------------------------------------------------

    def stop(self, cause: QuorateError | None = None) -> None:
        """Fail every call. The outcome is definite for unsent commands and unknown for the rest."""
        if self.proposer.closed is not None:
            return
        failed = cause is not None
        self._end(
            self.proposer.close(
                Failure.FAILED_UNSENT if failed else Failure.STOP_UNSENT,
                Failure.FAILED_SENT if failed else Failure.STOP_SENT,
            )
        )

    def statistics(self) -> dict[str, object]:
        return self.proposer.statistics()
