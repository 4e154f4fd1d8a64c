"""`Group`: the interface through which the upper layers propose commands, read and watch.

It connects the parts of this package to one Raft driver and one state machine. Once the host has
taken itself out of service (`broken`), every call fails. All calls must run on the host's event
loop.

Invariant: commands and linearizable reads wait until this host's state has reached
`COMMAND_VERSION_MIN`. Their callers therefore need to know no earlier version.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, cast

from quorate.core.calls.background_calls import call_context, resend
from quorate.core.errors import (
    NotCommitted,
    Overloaded,
    QuorateError,
    Stopped,
    Unavailable,
    UsageError,
)
from quorate.core.group import wait_queue
from quorate.core.group.borrowed_claims import end_released
from quorate.core.group.cluster_time import ASK_TIME, ClusterTime, ClusterTimers
from quorate.core.group.command_versions import CommandVersions
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.disk_full_results import RemoteResults
from quorate.core.group.failure_rules import Failure
from quorate.core.group.fenced_commands import is_fenced, is_repeatable
from quorate.core.group.history_reader import SharedHistory
from quorate.core.group.idempotency import HostIdempotentProposer
from quorate.core.group.large_values import LargeValueTransfer
from quorate.core.group.loop_guard import LoopGuard, fail_soon
from quorate.core.group.pending import ProposerLimits
from quorate.core.group.reads import Reads
from quorate.core.group.rpc import HEDGE, PeerRpc, Send
from quorate.core.group.signals import Signal
from quorate.core.group.submitter import Applied, Submitter
from quorate.core.group.subscriptions import Subscriptions
from quorate.core.group.transport import ID_BITS, KEEPALIVE, check_timeout
from quorate.core.group.watch import Watch
from quorate.core.machine import commands, results
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import ElectionRecord
from quorate.core.machine.watches import Space
from quorate.core.system.clock import Clock, Scheduler
from quorate.core.system.fence import current_fence
from quorate.core.telemetry.error_logging import FailureLog, PersistentErrors
from quorate.core.version import COMMAND_VERSION_MIN

UPKEEP_TIMEOUT_S = 5.0

HEDGE_AFTER_S = 0.3


class GroupDriver(Protocol):
    """The part of the Raft driver that is used here."""

    def submit(self, batch: bytes, on_refused: Callable[[Any], None]) -> None: ...
    def read_index(self, done: Callable[[int | None, Any], None]) -> None: ...
    def confirm_leadership(self, done: Callable[[bool], None]) -> None: ...


@dataclass(eq=False, repr=False, kw_only=True)
class Group:
    """One host's access to the Raft group."""

    group_changes = 0
    """How often the group was replaced by a restored or wiped one. Only a client outlives that."""

    host_id: str
    machine: Machine
    send: Send
    clock: Clock
    scheduler: Scheduler
    rng: random.Random
    own_loop: LoopGuard
    limits: ProposerLimits = field(default_factory=ProposerLimits)
    timeout_s: float = 5.0
    is_removed: Callable[[], bool] = lambda: False
    storage_full: Callable[[], bool] = lambda: False
    voters: Callable[[], Sequence[str]] = lambda: ()
    group_id: Callable[[], str] = lambda: ""
    """Tells this cluster from others in the process. It is empty until the group has formed."""

    def __post_init__(self) -> None:
        self.leader: str | None = None
        self.leads = False
        self.term = 0
        self.broken: QuorateError | None = None
        self.stopped = False
        self.quorum_reachable = True
        self.late_renewals = 0
        """How many lease renewals have had no answer within `HEDGE_AFTER_S`."""
        self.stalled = ""
        """Why this host cannot keep up with the log, or "" if it can."""
        self.is_paused = False
        """Whether background work waits until an operator resumes this restored cluster."""
        self.lacks_state = False
        """Whether this host began with an empty folder, and has never had the group's state."""
        self._caught_up_revision = 0
        self._progress = Signal(self.own_loop.create_future)
        self.folders_lost = 0
        """How many data folders have left the group since this host started."""
        self._folders: set[str] = set()
        self._driver: GroupDriver | None = None
        self.time = ClusterTime(self.clock, lambda: self.machine.time)
        self.timers = ClusterTimers(self.time, self.scheduler)
        self.error_log = PersistentErrors(self.clock.monotonic, lambda: self.leader is not None)
        """Where the background loops of this host report the errors that they retry."""
        self.last_led_term = 0
        self.failures = FailureLog(self.scheduler)
        self.deadlines = Deadlines(self.clock, self.scheduler)
        self.subscriptions = Subscriptions(self.own_loop.create_future, lambda: self.machine)
        self.history = SharedHistory()
        self.versions = CommandVersions(self)
        self.submitter = Submitter(
            driver=self,
            encode=self.versions.encode_batch,
            open_command=lambda session: commands.open_session(self.machine.applied_index),
            is_session_expired=results.is_session_expired,
            new_session_id=self.new_id,
            clock=self.clock,
            scheduler=self.scheduler,
            deadlines=self.deadlines,
            make_future=self.own_loop.create_future,
            limits=self.limits,
            storage_full=self.storage_full,
        )
        self.space = self.submitter.proposer.space
        self.once = HostIdempotentProposer(self)
        self.waiting_updates: dict[Any, Any] = {}
        """The calls that wait for each key: see `shared_updates.py`."""
        self.large = LargeValueTransfer(self)
        self.reads = Reads(
            driver=self,
            clock=self.clock,
            scheduler=self.scheduler,
            deadlines=self.deadlines,
            make_future=self.own_loop.create_future,
            leader_wait_s=self.limits.leader_wait_s,
        )
        self.reads.is_removed = self.submitter.proposer.is_removed = self.is_removed
        self.reads.is_held = self.submitter.proposer.is_held = True
        self._release_if_raised()
        self.requests = PeerRpc(
            host_id=self.host_id,
            send=self.send,
            clock=self.clock,
            deadlines=self.deadlines,
            make_future=self.own_loop.create_future,
            run_id=self.rng.getrandbits(ID_BITS),
        )
        self.remote_results = RemoteResults(
            self.requests,
            self._submit,
            self.submitter.on_applied,
            clock=self.clock,
            deadlines=self.deadlines,
        )

    def new_id(self) -> int:
        """Return a random ID for a session or a lease."""
        return self.rng.getrandbits(ID_BITS) or 1

    def bind(self, driver: GroupDriver) -> None:
        """Use `driver` from now on."""
        self._driver = driver

    @property
    def applied_index(self) -> int:
        """The last log index that local reads can see."""
        return self.machine.applied_index

    # --- calls -----------------------------------------------------------------------------------

    def seconds(self, timeout: float | None) -> float:
        """Validate `timeout` and return it, or the default if it is None. Raises `UsageError`."""
        return self.timeout_s if timeout is None else check_timeout(timeout)

    async def propose(self, command: Command, size_bytes: int, timeout: float | None) -> Applied:
        """Propose a command, and return (index, term, result) once it is applied.

        Raises the errors listed in `failure_rules.py`, `UsageError` for an invalid command, or
        `LockLost` for a program's write whose fence is not held.
        """
        if call_context.get():
            return await resend(self.propose, command, size_bytes, timeout=timeout)
        if self.broken is not None:
            raise self.broken
        commands.validate(command)
        seconds = self.timeout_s if timeout is None else self.seconds(timeout)
        if (fence := current_fence.get()) is not None:
            fence = fence.begin(self) if is_fenced(command) else None
            if fence is not None and fence.releasing is not None:
                return await self.propose(command, size_bytes, await fence.wait_released(seconds))
        pending = None
        try:
            try:
                if fence is None:
                    pending = self.submitter.submit_nowait(command, size_bytes, seconds)
                elif fence.lost is None or is_repeatable(command):  # a repeat gets its first result
                    pending = self.submitter.submit_nowait(
                        command, size_bytes, seconds, fence.claims
                    )
                else:
                    return await fail_soon(self.own_loop.create_future(), fence.error())
            except Overloaded as refusal:
                return await fail_soon(self.own_loop.create_future(), refusal)
            applied: Applied = await pending.waiter  # pyright: ignore[reportGeneralTypeIssues, reportUnknownVariableType]
            if fence is not None and applied[2] == results.LOCK_LOST:
                if not end_released(fence, self.machine):
                    raise fence.on_refused()
                return await self.propose(command, size_bytes, timeout)
            return applied  # pyright: ignore[reportUnknownVariableType]
        except asyncio.CancelledError:
            if pending is not None:
                self.submitter.abandon(pending)
            raise
        finally:
            del pending  # it holds the error, whose traceback holds this frame
            if fence is not None:
                fence.end()

    async def read_point(self, level: str, timeout: float | None) -> Machine:
        """Return the state machine once it can serve a read at this level.

        `level` is "linearizable", or "local" for a possibly stale read. That is immediate, unless
        this host has no state to answer from yet.
        """
        if self.broken is not None:
            raise self.broken
        if level == "linearizable" or (level == "local" and self.lacks_state):
            await self.reads.wait_read_point(self.seconds(timeout))
            if self.broken is not None:
                raise self.broken
            if self.lacks_state:
                self.lacks_state = False
                self._caught_up_revision = self.machine.revision
                self._progress.notify()
        elif level != "local":
            raise UsageError(f"level must be 'linearizable' or 'local', not {level!r}")
        return self.machine

    async def read[*Ts, T](
        self, level: str, timeout: float | None, query: Callable[[Machine, *Ts], T], *args: *Ts
    ) -> T:
        """Call the state machine's method `query` at a `read_point`."""
        if level == "local" and self.broken is None and not self.lacks_state:
            return query(self.machine, *args)
        return query(await self.read_point(level, timeout), *args)

    async def wait_caught_up(self) -> int:
        """Wait until this host has the group's state, and return the revision that it had then.

        Raises `Stopped`. See `watch.AFTER_CATCH_UP`.
        """
        while self.lacks_state:
            self.check_running()
            await self._progress.wait()
        return self._caught_up_revision

    def watch(self, space: Space, prefix: str, namespace: str | None, first: int | None) -> Watch:
        """Watch for changes from revision `first`, or from now if it is None."""
        return Watch(
            self, prefix, namespace=namespace, space=space, from_revision=first, large=self.large
        )

    async def renew(
        self, leader: str, leases: list[int], timeout_s: float, *, may_hedge: bool = True
    ) -> Any:
        """Ask the leader to renew these leases, and return those that are still valid."""
        timer = self.scheduler.call_later(
            HEDGE_AFTER_S, lambda: self._on_late_renewal(leader, leases, may_hedge)
        )
        try:
            return await self.requests.ask(leader, KEEPALIVE, [leases], timeout_s)
        finally:
            timer.cancel()

    def _on_late_renewal(self, leader: str, leases: list[int], may_hedge: bool) -> None:
        """Repeat a renewal through another voter, because it may be stuck behind this host's data.

        The leader postpones the expiry when it arrives. Only the direct answer confirms the lease.
        """
        self.late_renewals += 1
        others = [voter for voter in self.voters() if voter not in (leader, self.host_id)]
        if may_hedge and others and leader != self.host_id:
            self.requests.notify(self.rng.choice(others), HEDGE, [leader, leases])

    async def wait_granted(
        self, place: wait_queue.ClaimId, lease: wait_queue.ClaimLease | None
    ) -> int | None:
        """See `wait_queue.wait_granted`."""
        return await wait_queue.wait_granted(self, place, lease)

    async def wait_elected(
        self, name: str, seen: tuple[int, bytes] | None
    ) -> ElectionRecord | None:
        """See `wait_queue.wait_elected`."""
        return await wait_queue.wait_elected(self, name, seen)

    async def sync_time(self, timeout: float | None) -> None:
        """Get the cluster time from the leader.

        Raises:
            NotCommitted: No leader answered within `timeout`.
        """
        until = self.clock.monotonic() + self.seconds(timeout)
        while (left_s := until - self.clock.monotonic()) > 0:
            await self.read_point("linearizable", left_s)
            left_s = max(0.0, until - self.clock.monotonic())
            try:
                era, ms = await self.requests.ask(self.leader or self.host_id, ASK_TIME, [], left_s)
            except Unavailable:
                continue
            self.time.follow(era, ms)
            return
        raise NotCommitted("the leader did not report the cluster time before the deadline")

    async def refresh_time(self, timeout: float | None) -> None:
        """Wait until `time` is not stale. Call this before storing a time, after a current read.

        Raises:
            NotCommitted: No leader reported the time within `timeout`.
        """
        if self.time.is_stale:
            await self.sync_time(timeout)

    async def read_time_ms(self, timeout: float | None) -> int:
        """Return the cluster time.

        Raises:
            NotCommitted: This host does not know the time, and no leader told it within `timeout`.
        """
        if not self.time.era:
            await self.sync_time(timeout)
        return self.time.now_ms()

    ttl_start_ms = read_time_ms

    # --- calls to the driver ----------------------------------------------------------------------

    def submit(self, batch: bytes, on_refused: Callable[[Any], None]) -> None:
        leader = self.leader
        if leader is not None and not self.leads and self.storage_full():
            self.remote_results.send(leader, batch, on_refused)
        else:
            self._submit(batch, on_refused)

    def _submit(self, batch: bytes, on_refused: Callable[[Any], None]) -> None:
        assert self._driver is not None
        self._driver.submit(batch, lambda refusal: on_refused(self._seen_from_here(refusal)))

    def read_index(self, done: Callable[[int | None, Any], None]) -> None:
        assert self._driver is not None
        self._driver.read_index(
            lambda index, refusal: done(index, refusal and self._seen_from_here(refusal))
        )

    def propose_upkeep(
        self, what: str, command: Command, size_bytes: int, then: Callable[[bool], None]
    ) -> bool:
        """Propose a command for which nobody waits, and log a failure under `what`.

        Returns False if it is refused at once. Otherwise, calls `then(succeeded)` when it ends.
        """

        def ended(future: asyncio.Future[Applied]) -> None:
            if not future.cancelled():
                self.error_log.ended(what, future.exception())
            then(not future.cancelled() and future.exception() is None)

        try:
            pending = self.submitter.submit_nowait(command, size_bytes, UPKEEP_TIMEOUT_S)
        except QuorateError as error:
            self.error_log.ended(what, error)
            return False
        cast("Any", pending.waiter).add_done_callback(ended)
        return True

    def confirm_leadership(self, done: Callable[[bool], None]) -> None:
        assert self._driver is not None
        self._driver.confirm_leadership(done)

    def _seen_from_here(self, refusal: Any) -> Any:
        """Translate a removed leader's REMOVED to NOT_LEADER, if this host is still a member."""
        if refusal.name == "REMOVED" and not self.is_removed():
            return "NOT_LEADER"
        return refusal

    # --- events from the driver and the network ---------------------------------------------------

    def on_applied(self, index: int, term: int, applied: list[tuple[int, int, Any]]) -> None:
        if applied:
            self.submitter.on_applied(index, term, applied)
            self._progress.notify()  # a host that bootstraps the group needs no read to catch up
            if self.reads.is_held:
                self._release_if_raised()
            if self.remote_results.waiting:
                self.remote_results.on_applied(index, term, applied)
            if self.subscriptions.waiting or self.subscriptions.tracked:
                machine = self.machine
                self.subscriptions.on_events(machine.entry_events, machine.revision)

    def _release_if_raised(self) -> None:
        if self.machine.command_version >= COMMAND_VERSION_MIN:
            self.submitter.release()
            self.reads.release()

    def on_leader(self, leader: str | None, term: int) -> None:
        self.leader, self.term, self.leads = leader, term, leader == self.host_id
        if self.leads:
            self.last_led_term = term
        self.submitter.on_leader_change(leader)
        self.reads.on_leader_change(leader)

    def on_snapshot_installed(self) -> None:
        self.submitter.on_snapshot_installed()
        self.subscriptions.on_snapshot_installed()
        self._release_if_raised()
        self.versions.switched.notify()

    def on_folders(self, folders: set[str]) -> None:
        """Record the current data folders of the members."""
        self.folders_lost += len(self._folders - folders)
        self._folders = folders - {""}

    def on_quorum(self, reachable: bool) -> None:
        """Record whether this host reaches a majority of the voters, or a leader that does."""
        self.quorum_reachable = reachable
        self.submitter.proposer.quorum_reachable = reachable
        self.reads.quorum_reachable = reachable

    def on_peer_down(self, peer: str) -> None:
        self.requests.on_peer_down(peer)

    # --- shutdown ---------------------------------------------------------------------------------

    def check_running(self) -> None:
        """Raise if the group has stopped, so that no caller waits for an event that cannot come."""
        if self.stopped:
            raise self.broken or Stopped("the host is stopped or stopping")

    def break_off(self, error: QuorateError) -> None:
        """Go out of service: fail all waiting calls, and raise `error` from every later call."""
        if self.broken is None:
            self.broken = error
            self._end(error, Failure.FAILED_UNSENT)

    def stop(self) -> None:
        """Fail all waiting calls, with a definite outcome where it is known. Safe to call twice."""
        if not self.stopped:
            self._end(None, Failure.STOP_UNSENT)

    def _end(self, cause: QuorateError | None, ending: Failure) -> None:
        self.stopped = True
        self.submitter.stop(cause)
        self.reads.stop(ending)
        self.requests.stop()
        self.deadlines.stop()
        self.timers.stop()
        self.subscriptions.stop()
        self.versions.switched.stop()
        self._progress.stop()

    def statistics(self) -> dict[str, object]:
        return {
            "proposer": self.submitter.statistics(),
            "reads": self.reads.statistics(),
            "requests": self.requests.statistics(),
            "deadlines": self.deadlines.statistics(),
            "listeners": self.subscriptions.statistics(),
        }
