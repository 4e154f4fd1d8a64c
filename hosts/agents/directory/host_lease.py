"""The lease under which a host runs agents.

Invariants: the host stops relying on the lease, by its own monotonic clock and a safety margin
early, before the Raft group can let another host take over (see
`core/coordination/lease_validity.py`). While the lease is in doubt, the host does nothing for its
agents. If the leader then confirms that the lease never ended, no other host took over, and the
host continues. If the lease has ended, everything that ran under it is dropped, and the host joins
again under a new lease.

A host that cannot keep up with the log, or whose renewals are always confirmed too late, gives the
lease up. It joins again once it has recovered.

    joining ---> held <---> doubtful
       ^          |            |
       +--- lost <+------------+
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from quorate.core.coordination.freeze_detector import FreezeDetector
from quorate.core.coordination.lease_validity import ATTEMPTS_PER_PERIOD_MAX, RETRY_MIN_S, margin_s
from quorate.core.errors import LeaseExpired, QuorateError, Refused
from quorate.core.group.signals import Signal
from quorate.core.machine import commands
from quorate.core.structures.dicts import totals
from quorate.core.system.clock import NO_TIMER
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.agents.directory.hosts import (
    NAMESPACE,
    PREFIX,
    HostRow,
    read_row,
    row_value,
)
from quorate.hosts.agents.model.classes import Classes
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.transactions import propose_or_raise
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord

JOIN_RETRY_S: Final = 0.2
CALL_TIMEOUT_S: Final = 5.0
JOIN_TIMEOUT_S: Final = 15.0
LATE_WAIT_S: Final = 30.0
"""How long a confirmation is awaited after it has become useless, to learn that it is late."""
LATE_MAX_S: Final = 5.0
"""A lease is given up when confirmations have come too late, and none promptly, for this long."""

Listener = Callable[[str], None]
"""Called with "held", "doubtful" or "lost"."""


class HostLease(TaskOwner):
    """Holds this host's lease, and publishes its labels, capacity, classes and draining flag."""

    def __init__(self, context: AgentContext, classes: Classes) -> None:
        super().__init__(context.group, "agents' lease")
        self._context = context
        self._ttl_s = context.settings.lease_s
        self._classes = classes
        self.is_leaving = False
        """Whether the host drains itself for a shutdown, which is not stored."""
        self._overrides: dict[str, Any] = {}
        self.lease = 0
        """The ID of the current lease, or 0 if there is none."""
        self.state = "joining"
        self._valid_until = float("-inf")
        self._tried_at = float("-inf")
        self._confirmed_at = float("-inf")
        self._candidate = 0
        """The lease with which the host is joining. It is renewed, but no agent relies on it."""
        self._freezes = FreezeDetector(self._now, self._ttl_s)
        self._late_since = self._doubtful_since = float("inf")
        self.last_eviction = (float("-inf"), "")
        """When this host last lost its agents along with a lease, and why."""
        self._started = False
        self.on_survived: Callable[[int], None] = lambda lease: None
        """Called with a lease that ends although this process has not frozen."""
        self.on_overrides: Callable[[dict[str, Any]], None] = lambda stored: None
        self._run = self._group.new_id()
        self._timer = NO_TIMER
        self._listeners: list[Listener] = []
        self._changed = Signal(context.loop.create_future)
        self._joining = False
        self.released = asyncio.Event()
        """Clear while activations of a lost lease remain, which a new lease would let act."""
        self.released.set()
        self._published: HostRow | None = None
        self._counts = dict.fromkeys(("joined", "doubtful", "lost", "keepalives"), 0)

    # --- queries ----------------------------------------------------------------------------------

    def valid(self) -> bool:
        """Whether this host may act for its agents now."""
        if self._now() < self._valid_until:
            return True
        if self.state == "held":
            self._counts["doubtful"] += 1
            self._doubtful_since = self._now()
            self._become("doubtful")
        return False

    @property
    def draining(self) -> bool:
        """Whether this host takes no agents."""
        return self.is_leaving or "draining" in host_overrides.read(
            self._group, self._context.host_id
        )

    def covers(self, record: AgentRecord) -> bool:
        """Whether a binding is to this host, under its present lease."""
        return record.host == self._context.host_id and record.lease == self.lease != 0

    async def wait_valid(self, until: float, alive: Callable[[], bool] = lambda: True) -> bool:
        """Wait until this host may act for its agents.

        Returns False at `until` (monotonic), if the host has stopped, or if `alive()` is false.
        """
        while not self.valid():
            left_s = until - self._now()
            if left_s <= 0 or self._stopped or not alive():
                return False
            await self._changed.wait(timeout_s=left_s)
        return alive()

    @property
    def remaining_s(self) -> float:
        """How long the host may act without another confirmation from the leader."""
        return self._left_s(self._valid_until)

    def when_changed(self, listener: Listener) -> None:
        self._listeners.append(listener)

    # --- lifecycle --------------------------------------------------------------------------------

    def start(self) -> None:
        """Begin to join. Returns at once."""
        self._started = True
        self._join_soon()

    def _join_soon(self) -> None:
        if not self._joining and not self._stopped:
            self._joining = True
            self._tasks.spawn(self._join())

    async def _join(self) -> None:
        """Obtain a lease and write the host's row, retrying until that succeeds."""
        try:
            while not self._stopped and not self._group.stalled:
                with self._group.error_log.attempt("the registration of this host for agents"):
                    await self._try_to_join()
                    return
                self._abandon()  # a renewal would otherwise confirm a lease without a row
                await asyncio.sleep(JOIN_RETRY_S)
        finally:
            self._joining = False

    async def _try_to_join(self) -> None:
        group = self._group
        await self.released.wait()
        await group.read_point("linearizable", CALL_TIMEOUT_S)
        await group.refresh_time(CALL_TIMEOUT_S)  # agents store times as soon as they run
        known = group.machine.kv_get(PREFIX + self._context.host_id, NAMESPACE)
        former = None if known is None else read_row(known.value)
        # left by an earlier process of this host
        if former is not None and former.lease != self.lease:
            await group.propose(commands.lease_revoke(former.lease), 16, CALL_TIMEOUT_S)
        lease = group.new_id()
        self._confirmed_at = self._now()
        # On slow disks, these two commands take longer than the lease lasts.
        self._candidate = lease
        self._plan()
        try:
            grant = commands.lease_grant(int(self._ttl_s * 1000), lease)
            await propose_or_raise(group, grant, 32, JOIN_TIMEOUT_S, "lease of the host's agents")
            if self._now() >= self._expiry() and group.leader:
                await self._keep_alive(group.leader, lease, self._now())
            if self._now() >= self._expiry() or group.stalled:
                raise LeaseExpired("this host is too slow to renew a lease in time")
            self.lease = lease
            await self._tell(JOIN_TIMEOUT_S)
        finally:
            self._candidate = 0
        if self.lease != lease:
            raise LeaseExpired("the lease ended while the host was registering")
        self._counts["joined"] += 1
        self._confirm(self._confirmed_at)
        self._plan()

    def _row(self) -> HostRow:
        settings = self._context.settings
        stored = host_overrides.read(self._group, self._context.host_id)
        return HostRow(
            self._context.host_id,
            self.lease,
            self._run,
            dict(stored.get("labels", settings.labels)),
            dict(stored.get("capacity", settings.capacity)),
            self._classes.versions(),
            self.draining,
            self._classes.method_names(),
            {kind: cls.lineage for cls in self._classes.all() for kind in cls.kinds},
        )

    async def _tell(self, timeout_s: float) -> None:
        row = self._row()
        data = row_value(row)
        command = commands.put(PREFIX + row.id, data, row.lease, NAMESPACE)
        self._published = None  # unknown from now on, so a change back is written too
        await propose_or_raise(
            self._group, command, len(data) + 64, timeout_s, f"row of host {row.id!r}"
        )
        self._published = row

    async def tell(self, timeout: float | None = None) -> None:
        """Publish changed labels, capacity, classes or draining flag in the host's row.

        Raises `Unavailable`, or `LeaseExpired` while the host rejoins. Rejoining writes the current
        values.
        """
        if self._joining:
            await self.wait_valid(self._now() + self._group.seconds(timeout))
        if self.lease and self._row() != self._published:
            await self._tell(self._group.seconds(timeout))

    def tell_soon(self) -> None:
        """Like `tell`, in the background. If it fails, the next join publishes the change."""
        if self.lease and self.state in ("held", "doubtful"):
            self._tasks.spawn(self._tell_quietly())

    def on_beat(self) -> None:
        """Publish changed overrides, because the host that stored them may not reach this one."""
        if self.lease and not self._joining:
            stored = host_overrides.read(self._group, self._context.host_id)
            if stored != self._overrides:
                self._overrides = stored
                self.on_overrides(stored)
                self.tell_soon()

    async def _tell_quietly(self) -> None:
        for _ in range(20):
            with self._group.error_log.attempt("the update of this host's record for agents"):
                with suppress(Refused):  # the lease is gone, and joining again writes the record
                    await self.tell(CALL_TIMEOUT_S)
                return
            await asyncio.sleep(JOIN_RETRY_S)

    # --- renewal ----------------------------------------------------------------------------------

    @property
    def _lease_to_renew(self) -> int:
        return self._candidate or self.lease

    def _plan(self) -> None:
        self._timer.cancel()
        self._timer = NO_TIMER
        if self._stopped or not self._lease_to_renew:
            self._freezes.expect()
            return
        # The leader may keep a candidate's keepalives waiting for its disk, so they are not rushed.
        attempts = 1 if self._candidate else ATTEMPTS_PER_PERIOD_MAX
        retry_s = max(RETRY_MIN_S, self._ttl_s / 3 / attempts)
        due = max(self._confirmed_at + self._ttl_s / 3, self._tried_at + retry_s)
        now = self._now()
        if self.state == "held":
            due = min(due, self._valid_until)
        due = max(due, now + 0.001)
        self._freezes.expect(due)
        self._timer = self._group.scheduler.call_later(due - now, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = NO_TIMER
        if self._lease_to_renew and not self._stopped:
            self.valid()
            now = self._now()
            if self._confirmed_at + self._ttl_s / 3 <= now:
                self._ask(now)
        self._plan()

    def _ask(self, now: float) -> None:
        self._tried_at = now
        leader = self._group.leader
        if leader is None:
            return
        self._counts["keepalives"] += 1
        self._tasks.spawn(self._keep_alive(leader, self._lease_to_renew, now))

    async def _keep_alive(self, leader: str, lease: int, sent_at: float) -> None:
        was_candidate = lease == self._candidate
        timeout_s = self._ttl_s if was_candidate else self._ttl_s + LATE_WAIT_S
        # A hedge confirms nothing here, so it must not keep paused agents from failing over.
        may_hedge = self.state != "doubtful" or sent_at < self._doubtful_since + self._ttl_s
        try:
            answer: Any = await self._group.renew(leader, [lease], timeout_s, may_hedge=may_hedge)
        except QuorateError:
            return
        if lease != self._lease_to_renew or self._stopped:
            return
        is_alive = isinstance(answer, list) and lease in answer
        if is_alive and self._candidate:
            self._confirmed_at = max(self._confirmed_at, sent_at)
        elif is_alive:
            self._confirm(sent_at)
        elif not was_candidate:  # a candidate's keepalive may have overtaken its grant
            self.on_gone([lease])

    def _confirm(self, sent_at: float) -> None:
        """Extend the lease. The leader saw it alive after `sent_at`, so no host took over
        before.
        """
        self._confirmed_at = max(self._confirmed_at, sent_at)
        self._valid_until = self._expiry()
        now = self._now()
        if now < self._valid_until:
            if now - sent_at < self._ttl_s / 2:  # one that is barely in time is no recovery
                self._late_since = float("inf")
            if self.state != "held":
                self._become("held")
        elif now - self._late_since > self._late_max_s():
            self._abandon()
        else:
            self._late_since = min(self._late_since, now)

    def _late_max_s(self) -> float:
        """Return the limit on lateness. Stalls with no confirmation between them count as one."""
        has_stalled = self._freezes.froze_since(self._late_since)
        return max(LATE_MAX_S, self._context.settings.standstill_max_s if has_stalled else 0.0)

    def _expiry(self) -> float:
        return self._confirmed_at + self._ttl_s - margin_s(self._ttl_s)

    def on_stalled(self) -> None:
        """Give up the lease if the host is stalled, or join again if it has recovered."""
        if self._group.stalled:
            self._abandon()
        elif self._started and not self.lease:
            self._join_soon()

    def _abandon(self) -> None:
        """Drop everything that runs under the lease, and then let other hosts take over."""
        if lease := self.lease:
            self.on_gone([lease])
            self._tasks.spawn(self._revoke_when_released(lease))

    async def _revoke_when_released(self, lease: int) -> None:
        await self.released.wait()
        await self._revoke(lease, CALL_TIMEOUT_S)

    def on_leader(self) -> None:
        """Renew a doubtful lease immediately when there is a new leader."""
        if self.lease and not self._stopped:
            self._tried_at = float("-inf")
            if self._group.leader is not None and self.state == "doubtful":
                self._ask(self._now())
            self._plan()

    def discount_stall(self, stall_s: float) -> None:
        """Subtract a stall of the leader from the lateness, because it delays every host."""
        self._late_since += stall_s

    def on_woke(self) -> None:
        """Check the lease after this process was suspended, because the timer may be late."""
        if self._timer is not NO_TIMER:
            self._timer.cancel()
            self._on_timer()

    def on_gone(self, leases: list[int]) -> None:
        """Handle leases that the Raft group has ended."""
        if self.lease in leases and self.lease:
            if not self._freezes.froze_since(self._confirmed_at):
                self.on_survived(self.lease)
            if self._classes.all():
                self.last_eviction = (self._now(), self._why_lost())
            self.lease = 0
            self._valid_until = float("-inf")
            self._confirmed_at = float("-inf")
            self._late_since = float("inf")
            self._counts["lost"] += 1
            self._become("lost")
            self._join_soon()

    def _why_lost(self) -> str:
        froze_s = self._freezes.last_freeze_s()
        # A shorter freeze leaves time for a renewal.
        if self._freezes.froze_since(self._confirmed_at) and froze_s > self._ttl_s / 2:
            return (
                f"its event loop was blocked or paused for at least {froze_s:.1f} s. Move blocking "
                "calls off the loop, or raise `standstill_max_s`"
            )
        return self._group.stalled or "no leader confirmed its lease in time"

    def on_snapshot_installed(self) -> None:
        """Check that the lease still exists, after a snapshot skipped log entries."""
        if self.lease and self._group.machine.lease(self.lease) is None and not self._joining:
            self.on_gone([self.lease])

    def _become(self, state: str) -> None:
        self.state = state
        for listener in tuple(self._listeners):
            listener(state)
        self._changed.notify_in_slices(self._context.loop)

    # --- shutdown ---------------------------------------------------------------------------------

    async def give_up(self, timeout: float) -> None:
        """Revoke the lease, so that other hosts can take over the remaining agents immediately."""
        lease = self.lease
        self.lease = 0
        self._valid_until = float("-inf")
        if lease:
            await self._revoke(lease, timeout)

    async def _revoke(self, lease: int, timeout_s: float) -> None:
        with suppress(QuorateError):  # the lease expires by itself
            await self._group.propose(commands.lease_revoke(lease), 16, timeout_s)

    def stop(self) -> None:
        """Stop renewing the lease. Safe to call twice."""
        super().stop()
        self._valid_until = float("-inf")
        self._timer.cancel()

    def statistics(self) -> dict[str, object]:
        return {
            "state": self.state,
            "lease": self.lease,
            "remaining_s": round(self.remaining_s, 3),
            **totals(self._counts),
        }
