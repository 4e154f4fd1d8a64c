"""The holder's side of leases: granting, renewing and revoking.

One loop renews all leases of a host, in as few messages as possible. Listeners are notified once
when a lease is lost. The loss is detected by the holder's clock (`lease_validity.py`), the leader's
response or the replicated expiry, whichever comes first.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from heapq import heapify, heappop, heappush
from itertools import batched
from typing import Any, Final, Unpack

from quorate.core.calls.public_api import PublicApi
from quorate.core.calls.retry import OutcomeTracker, Retry
from quorate.core.coordination.background_release import BackgroundReleases
from quorate.core.coordination.freeze_detector import FreezeDetector
from quorate.core.coordination.lease_validity import LeaseValidity, lease_id
from quorate.core.errors import (
    LeaseExpired,
    NotLeader,
    QuorateError,
    UsageError,
)
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.task_set import TaskSet
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands, results
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.structures.dicts import totals
from quorate.core.system.fence import fenced_by
from quorate.core.system.tasks import cancel_and_wait, retrieve_error, shield
from quorate.core.telemetry.error_logging import log

THING: Final = "lease"
"""The scope of a grant's request ID."""
TTL_MIN_S = 0.5
"""A shorter lease would be lost in every Raft election."""
LEASES_PER_MESSAGE_MAX = 1000
TOGETHER_RATIO = 0.5
"""A keepalive also renews the leases that are due within this fraction of their renewal period."""
REVOKED: Final = "it was revoked"
STOPPING: Final = "the host is stopping"
STOPPED: Final = "the host stopped"


class Lease(PublicApi):
    """A lease that this host renews automatically until it is revoked or lost.

    Get one from `host.leases.grant`. Keys, names, locks and agents attached to the lease are
    removed when it ends.

    Example:
        ```python
        lease = await host.leases.grant(ttl=5)
        lease.when_lost(print)
        await host.kv.put("online/a", True, lease=lease)
        await lease.revoke()  # deletes the key
        ```
    """

    _quorate_hidden = "become_lost no_longer"

    def __init__(self, leases: Leases, hold: LeaseValidity) -> None:
        self._leases = leases
        self._hold = hold
        self._listeners: dict[Callable[[str], None], None] = {}

    @property
    def id(self) -> int:
        """The lease's ID, which any host can pass as `lease=`."""
        return self._hold.lease

    @property
    def ttl(self) -> float:
        """The lease's time to live, in seconds."""
        return self._hold.ttl_s

    @property
    def lost(self) -> str:
        """Why the lease was lost or that it was revoked, or "" while it is held."""
        self._hold.check(self._leases.now())
        return self._hold.lost

    @property
    def remaining(self) -> float:
        """Seconds for which the holder can rely on the lease without a renewal, or 0 if it is
        lost.
        """
        return 0.0 if self.lost else max(0.0, self._hold.valid_until - self._leases.now())

    def when_lost(self, listener: Callable[[str], None]) -> None:
        """Register a callback for the loss of the lease.

        Args:
            listener: Called once with the reason. It is called immediately if the lease is already
                lost. The holder's own `revoke()` does not call it, except for the session lease.
        """
        if self.lost:
            listener(self._hold.lost)
        else:
            self._listeners[listener] = None

    def no_longer(self, listener: Callable[[str], None]) -> None:
        """Remove a listener."""
        self._listeners.pop(listener, None)

    def become_lost(self) -> None:
        """Notify the listeners. `Leases` calls this once."""
        listeners, self._listeners = self._listeners, {}
        for listener in listeners:
            try:
                with fenced_by(None):
                    listener(self._hold.lost)
            except Exception:  # the caller applies the Raft log, or renews the other leases
                log.exception("a listener of lease %s failed", self.id)

    async def revoke(self, **change: Unpack[WriteKeywords]) -> None:
        """End the lease and remove everything attached to it. Revoking an ended lease is not an
        error.

        Args:
            **change: `timeout`, `request_id` and `retry`, as for `KV.put`.

        Raises:
            Unavailable: The cluster did not answer in time. The lease is no longer renewed.
        """
        await self._leases.revoke(self, **change)

    def __repr__(self) -> str:
        return f"<Lease {self.id} ttl={self.ttl:g}s {'lost' if self._hold.lost else 'held'}>"


class Leases(PublicApi):
    """Grants and revokes leases, and provides the host's session lease. Available as
    `host.leases`.
    """

    _quorate_hidden = (
        "drop holds_shorter_than keep keepers lose_all now on_gone on_leader on_lost "
        "on_snapshot_installed on_woke require resume revoke_session session_ttl_s stop undoing"
    )

    def __init__(
        self,
        group: GroupTransport,
        *,
        session_ttl_s: float,
        may_renew: Callable[[int], bool] = lambda lease: True,
        on_survived: Callable[[int], None] = lambda lease: None,
    ) -> None:
        self._group = group
        self.undoing = BackgroundReleases(group)
        self.keepers = TaskSet(group.own_loop, "name keeper")
        """The tasks that keep names registered. Cancelling one releases its name."""
        self.session_ttl_s = session_ttl_s
        self._session: Lease | None = None
        self._granting: asyncio.Task[Lease] | None = None
        self._held: dict[int, tuple[Lease, LeaseValidity]] = {}
        self._times: list[tuple[float, int]] = []
        """A heap of (next check, lease). A time may be earlier than necessary."""
        self._stream: asyncio.Task[None] | None = None
        self._asking = TaskSet(group.own_loop, "keepalive")
        self._wake = asyncio.Event()
        self._stopped = False
        self._counts = dict.fromkeys(("granted", "lost", "keepalives", "unanswered"), 0)
        self.on_lost: Callable[[int, str], None] = lambda lease, why: None
        self._may_renew = may_renew
        self._on_survived = on_survived
        """Called with a session lease that is lost although this process has not frozen."""
        self._freezes = FreezeDetector(self.now, session_ttl_s)

    def now(self) -> float:
        return self._group.clock.monotonic()

    async def grant(
        self,
        ttl: float,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Lease:
        """Create a lease, which this host renews until it is revoked or lost.

        If the call fails or is cancelled, any lease that it created is revoked or left to expire.

        Args:
            ttl: Seconds after the last renewal at which the lease expires, from 0.5 s to 7 days.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key. A repeated call, on any host, returns the same lease.
            retry: A `Retry` or a number of attempts, as for `KV.put`.

        Returns:
            The lease.

        Raises:
            UsageError: `ttl` is out of range.
            LeaseExpired: The lease that was granted for this `request_id` has ended.
            Unavailable: The cluster did not answer in time.
        """
        if not ttl >= TTL_MIN_S:
            raise UsageError(f"ttl must be at least {TTL_MIN_S} seconds, not {ttl!r}")
        wanted = self._group.new_id()
        command = commands.lease_grant(int(ttl * 1000), wanted)
        if request_id is not None or retry is not None:
            return await self._grant_once(command, timeout, request_id, retry)
        sent_at = self.now()
        try:
            _, _, answer = await self._group.propose(command, 32, timeout)
        except BaseException as error:
            if not isinstance(error, QuorateError) or error.outcome != "not_applied":
                self.undoing.soon(commands.lease_revoke(wanted))
            raise
        results.raise_for(answer, "lease")
        return self._hold(wanted, ttl, sent_at)

    async def _grant_once(
        self,
        command: Command,
        timeout: float | None,
        request_id: str | None,
        retry: Retry | int | None,
    ) -> Lease:
        """Grant under a request ID, then renew, because the first grant may have been long ago."""
        once = self._group.once
        name = once.name(request_id, retry) or ""

        async def attempt(left_s: float) -> Lease:
            until = self.now() + left_s
            _, _, answer = await once.propose(THING, command, 32, left_s, name)
            _, lease, ttl_ms, _ = results.raise_for(answer, "lease")
            sent_at = self.now()
            if lease not in self._held:
                with OutcomeTracker(may_be_applied=True, converts=True):
                    if not await self.keep(lease, max(0.0, until - sent_at)):
                        raise LeaseExpired(
                            f"lease {lease}, which was granted for this request ID, has ended"
                        )
            held = self._held.get(lease)
            return self._hold(lease, ttl_ms / 1000, sent_at) if held is None else held[0]

        try:
            return await once.again(attempt, timeout=timeout, request_id=name, retry=retry)
        except asyncio.CancelledError:
            if request_id is None:  # the caller cannot repeat the request
                self.undoing.soon(commands.lease_revoke(command[2]))
            raise

    async def keep(self, lease: int, timeout_s: float) -> bool:
        """Renew a lease, whoever holds it. Return False if it has ended."""
        leader = self._group.leader
        if leader is None:
            raise NotLeader("no leader is known here")
        answer: Any = await self._group.renew(leader, [lease], timeout_s)
        return lease in answer

    async def resume(self, lease: Lease) -> Lease | None:
        """Hold a lost lease again, as a new object. Return None if the group has ended it."""
        sent_at = self.now()
        if await self.keep(lease.id, self._group.seconds(None)):
            return self._hold(lease.id, lease.ttl, sent_at)
        return None

    def _hold(self, lease: int, ttl_s: float, sent_at: float) -> Lease:
        hold = LeaseValidity(lease, ttl_s, confirmed_at=sent_at)
        held = Lease(self, hold)
        self._held[lease] = (held, hold)
        heappush(self._times, (next_check_at(hold), lease))
        self._counts["granted"] += 1
        self._wake.set()
        if (self._stream is None or self._stream.done()) and not self._stopped:
            self._stream = self._group.own_loop.create_task(self._renew(), "leases")
        return held

    async def session(self, *, timeout: float | None = None) -> Lease:
        """Get the host's session lease, which locks and elections use by default.

        The lease is granted on first use, and again after it is lost.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The session lease, which all callers on this host share.

        Raises:
            Unavailable: The lease had to be granted, and the cluster did not answer in time.
        """
        if self._session is not None and not self._session.lost:
            return self._session
        if self._granting is None or self._granting.done():
            granting = self.grant(self.session_ttl_s, timeout=timeout)
            self._granting = self._group.own_loop.create_task(granting, "session lease")
            self._granting.add_done_callback(retrieve_error)
        session: Lease = await shield(self._granting)
        self._session = session
        return session

    async def revoke(self, lease: Lease, **change: Unpack[WriteKeywords]) -> None:
        """End a lease and remove everything attached to it. Revoking an ended lease is not an
        error.

        Args:
            lease: The lease to end.
            **change: `timeout`, `request_id` and `retry`, as for `KV.put`.

        Raises:
            Unavailable: The cluster did not answer in time. This host no longer renews the lease.
        """
        self._group.own_loop.check()
        self._give_up(lease)
        is_own = lease._leases is self  # pyright: ignore[reportPrivateUsage]
        command = commands.lease_revoke(lease.id, by_holder=is_own)

        async def attempt(left_s: float) -> None:
            _, _, answer = await self._group.propose(command, 16, left_s)
            if results.failure_code(answer) != "lease_expired":
                results.raise_for(answer, f"lease {lease.id}")

        with OutcomeTracker(may_be_applied=True):  # the lease expires without renewals
            await self._group.once.again(attempt, **change)

    def drop(self, lease: Lease) -> asyncio.Task[results.Result | None]:
        """Revoke a lease in the background, and return the task."""
        self._give_up(lease)
        return self.undoing.soon(commands.lease_revoke(lease.id))

    def _give_up(self, lease: Lease, why: str = REVOKED) -> None:
        """Stop renewing a lease and relying on it, before the group is asked to end it."""
        if (found := self._held.pop(lease.id, None)) is not None:
            found[1].lost = lease.lost or why
            if lease is self._session:  # its locks and leaderships belong to other callers
                lease.become_lost()

    async def revoke_session(self, why: str = STOPPING, *, timeout: float | None = None) -> None:
        """Release the kept names, and revoke the session lease with everything attached to it."""
        self.keepers.cancel()
        if self._session is not None and not self._session.lost:
            self._give_up(self._session, why)
            await self.revoke(self._session, timeout=timeout)

    def require(self, lease: Lease | int | None) -> int:
        """Return the lease's ID. Raises `LeaseExpired` if this host has already lost the lease."""
        return lease_id(lease or 0)

    # --- events -----------------------------------------------------------------------------------

    def holds_shorter_than(self, ttl_s: float) -> bool:
        """Return whether a lease with a TTL below `ttl_s` is being renewed."""
        return any(hold.ttl_s < ttl_s for _, hold in self._held.values())

    def on_gone(self, leases: Iterable[int]) -> None:
        """Mark leases as lost after the group has ended them."""
        for lease in leases:
            found = self._held.get(lease)
            if found is not None:
                found[1].on_refused()
                self._lose(found[0])

    def lose_all(self, why: str) -> None:
        """Report every lease as lost for this reason, and stop renewing it."""
        for lease, hold in list(self._held.values()):
            hold.lost = hold.lost or why
            self._lose(lease)

    def on_leader(self) -> None:
        """Resend unanswered keepalives immediately after a leader change."""
        for _, hold in self._held.values():
            hold.tried_at = 0.0
        self._times = [(next_check_at(hold), lease) for lease, (_, hold) in self._held.items()]
        heapify(self._times)
        self._wake.set()

    def on_woke(self) -> None:
        """Check the leases after this process was stalled, because the timers may be late."""
        self._wake.set()

    def on_snapshot_installed(self, machine: Machine) -> None:
        """Mark the held leases that are missing from a newly installed snapshot as lost."""
        self.on_gone([lease for lease in list(self._held) if machine.lease(lease) is None])

    def _lose(self, lease: Lease) -> None:
        if (found := self._held.pop(lease.id, None)) is not None:
            self._counts["lost"] += 1
            if not self._stopped:
                self.on_lost(lease.id, lease.lost)
                if lease is self._session and not self._freezes.froze_since(found[1].confirmed_at):
                    self._on_survived(lease.id)
            lease.become_lost()

    # --- the renewal loop -------------------------------------------------------------------------

    async def _renew(self) -> None:
        """Renew leases as they become due, until none is held."""
        while self._held and not self._stopped:
            now = self.now()
            due = self._due(now)
            # The answer about a new lease may wait for the leader's disk, and must delay no other.
            self._ask([hold for hold in due if hold.is_renewed], now)
            self._ask([hold for hold in due if not hold.is_renewed], now)
            if not self._times:
                break
            self._wake.clear()
            after_s = max(0.001, self._times[0][0] - now)
            self._freezes.expect(now + after_s)
            timer = self._group.scheduler.call_later(after_s, self._wake.set)
            try:
                await self._wake.wait()
            finally:
                timer.cancel()
                self._freezes.expect()

    def _due(self, now: float) -> list[LeaseValidity]:
        """Drop the expired leases, and return those that are due for renewal now or soon."""
        due: list[LeaseValidity] = []
        seen: list[LeaseValidity] = []
        times = self._times
        while times:
            at, lease = times[0]
            found = self._held.get(lease)
            if found is not None:
                held, hold = found
                # An unanswered lease is always due soon, so each other lease would repeat them all.
                may_join = due and hold.tried_at <= hold.confirmed_at
                soon = now + TOGETHER_RATIO * hold.ttl_s / 3 if may_join else now
                if at > soon:
                    break
                if not hold.check(now):
                    self._lose(held)
                else:
                    seen.append(hold)
                    if hold.due_at <= soon:
                        hold.on_sent(now)
                        due.append(hold)
            heappop(times)
        for hold in seen:
            heappush(times, (next_check_at(hold), hold.lease))
        return due

    def _ask(self, due: list[LeaseValidity], now: float) -> None:
        leader = self._group.leader
        if leader is None:
            return
        due = [hold for hold in due if self._may_renew(hold.lease)]
        for some in batched(due, LEASES_PER_MESSAGE_MAX, strict=False):
            self._asking.spawn(self._renew_some(leader, some, now))

    async def _renew_some(
        self, leader: str, holds: Sequence[LeaseValidity], sent_at: float
    ) -> None:
        """Send one keepalive. After a failure, the renewal loop retries at short intervals."""
        timeout_s = max(0.01, min(hold.valid_until for hold in holds) - sent_at)
        self._counts["keepalives"] += 1
        try:
            answer: Any = await self._group.renew(leader, [hold.lease for hold in holds], timeout_s)
        except QuorateError:
            self._counts["unanswered"] += 1
            return
        alive = set(answer) if isinstance(answer, list) else set[Any]()  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]
        for hold in holds:
            if hold.lease in alive:
                hold.on_confirmed(sent_at)
            else:
                self.on_gone([hold.lease])
        self._wake.set()

    async def stop(self) -> None:
        """Stop renewing. Leases that were not revoked are left to expire."""
        self._stopped = True
        await cancel_and_wait(
            [task for task in (self._stream, self._granting, *self._asking) if task]
        )
        self.lose_all(STOPPED)
        await cancel_and_wait(self.keepers)
        await self.undoing.stop()

    def statistics(self) -> dict[str, object]:
        """Report this host's lease counters.

        Returns:
            The number of leases `held`, and the totals `granted_total`, `lost_total`,
            `keepalives_total` and `unanswered_total`.
        """
        return {
            "held": len(self._held),
            **totals(self._counts),
        }


def next_check_at(hold: LeaseValidity) -> float:
    """Return when the lease is next due for renewal, or is lost if that is earlier."""
    return min(hold.due_at, hold.valid_until)
