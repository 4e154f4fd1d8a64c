"""The logic shared by locks and elections: a claim that is held while its lease is valid.

A claim is a (lease, owner) pair. The owner is random for each claim, so two claims are never
confused. A caller that finishes, times out or is cancelled releases its claim or leaves the queue.
The release is retried in the background until the group answers, so a new attempt is never blocked
by an earlier one from the same host whose answer was lost. The block that runs under a claim is
cancelled when the lease is lost, and its writes are fenced (`core/system/fence.py`).
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from types import TracebackType
from typing import Any, cast
from weakref import WeakValueDictionary

from quorate.core.calls.caller import check_claim
from quorate.core.calls.retry import OutcomeTracker, Retry, backoff_s
from quorate.core.coordination.background_release import is_withdrawn
from quorate.core.coordination.cancel_scope import CancelScope
from quorate.core.coordination.holders import Holder, count_waiters, holding, in_words
from quorate.core.coordination.leases import Lease, Leases
from quorate.core.coordination.spare_leases import SpareLeases
from quorate.core.coordination.txn import IsHeld
from quorate.core.errors import (
    Held,
    LeaseExpired,
    LockLost,
    OutcomeUnknown,
    QuorateError,
    Timeout,
)
from quorate.core.group.transport import GroupTransport
from quorate.core.group.wait_queue import ClaimId, Kind
from quorate.core.machine import argument_checks, commands, locks, results
from quorate.core.machine.claim_checks import encode_claim
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import ElectionRecord, LockRecord
from quorate.core.system.fence import ENDED, LOST, Grant, add_grant, remove_grant
from quorate.core.system.tasks import resolve, shield
lazy from quorate.core.group.borrowed_claims import is_clean, release_key

Release = asyncio.Task[results.Result | None]
"""Ends with the result of a release, or with None if the group has not applied it."""
WAIT_S = 60.0
"""The default wait for a lock, which outlasts the lease of a crashed holder."""
RELEASE_WAIT_S = 2.0
"""How long the end of a block waits for the release, which then continues in the background."""
HOLDER_BYTES_MAX = 128
GRANTS_IN_FLIGHT_MAX = 500
"""A lease ages from its request, so a burst of claims waits before it asks for its leases."""
WHO_WAIT_S = 0.25
"""How long a rejected client waits to learn who holds the claim."""
BACKOFF_FIRST_S = 0.01
BACKOFF_MAX_S = 1.0
"""The longest wait between two checks of a full queue."""
UNCONFIRMED = "the cluster has not confirmed its release"
FAILOVER = Retry(on=OutcomeUnknown)
"""Repeats a step of taking a claim whose answer was lost, as with the host of a client."""


@dataclass(slots=True)
class LocalParties:
    """The parties of one process at one barrier. One at a time checks the rows for all of them."""

    present: int = 0
    unseen: set[int] = field(default_factory=set[int])
    """The leases of parties that may have completed a round that has not been written yet."""
    check_lock: asyncio.Lock = field(default_factory=asyncio.Lock)


@dataclass
class OverflowWaiters:
    """The claims of one process that wait for room in a full queue. Only the first checks it."""

    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    room: int = 0
    joining: int = 0
    """How many have been let through, and wait for their answer."""


class Claims:
    """The state shared by the claims of one host."""

    def __init__(
        self, group: GroupTransport, leases: Leases, ttl_s: float | None = None, *, name: str = ""
    ) -> None:
        """`ttl_s` and `name` are the default TTL and holder name. Without a TTL, claims use the
        session lease.
        """
        self.name = name
        self.gatherings: dict[tuple[str, int], LocalParties] = {}
        self.overflow = WeakValueDictionary[tuple[str, str], OverflowWaiters]()
        """By kind and name."""
        self.ttl_s = ttl_s
        self.group = group
        self.leases = leases
        self.spare = SpareLeases(leases, group.scheduler)
        self.granting = asyncio.Semaphore(GRANTS_IN_FLIGHT_MAX)
        self.held = 0
        self.acquired: dict[Claim, Lease] = {}
        """Claims taken with `acquire`, which no block will release."""
        self.by_lease: dict[int, set[Claim]] = {}
        """The claims that are held or awaited."""
        self._leaving = WeakValueDictionary[tuple[str, str], OrderedDict[Release, None]]()
        """By kind and name. The callbacks of its tasks keep an entry alive."""

    def are_all_held(self, lease: int) -> bool:
        """Return whether a lease has claims, and none of them waits for its grant."""
        return lease in self.by_lease and not any(claim.lost for claim in self.by_lease[lease])

    def forget(self, claim: Claim, lease: int) -> None:
        claims = self.by_lease.get(lease, set())
        claims.discard(claim)
        if not claims:
            self.by_lease.pop(lease, None)

    def leave(self, kind: str, name: str, task: Release) -> None:
        """Track the release of a possibly granted claim. `task` ends once it is gone."""
        leaving = self._leaving.setdefault((kind, name), OrderedDict())
        leaving[task] = None
        task.add_done_callback(leaving.pop)

    async def wait_left(self, kind: str, name: str) -> bool:
        """Wait for this lock's or election's pending releases. Return False if it had none."""
        leaving = list(self._leaving.get((kind, name), ()))
        for task in reversed(leaving):  # the newest usually ends last, so one wait is enough
            if not task.done():
                await asyncio.wait([task])
        return bool(leaving)

    async def stop(self) -> None:
        """Revoke the spare leases, and wait for the releases in flight."""
        self.spare.close()
        await self.leases.undoing.stop()

    def statistics(self) -> dict[str, object]:
        return {"held": self.held, "releasing": self.leases.undoing.waiting}


class Claim:
    """One attempt to hold a lock or a leadership, as an async context manager.

    With `ttl`, the claim has its own lease of that many seconds; otherwise it uses the host's
    session lease. `timeout` limits the wait in the queue, in seconds. `slots` is the maximum number
    of simultaneous holders.
    """

    kind: Kind = "lock"

    def __init__(
        self,
        claims: Claims,
        name: str,
        *,
        ttl: float | None,
        timeout: float | None,
        value: bytes = b"",
        wait: bool = True,
        slots: int = 1,
        holder: str | None = None,
    ) -> None:
        if holder is not None:
            argument_checks.text("holder", holder, HOLDER_BYTES_MAX)
        self._holder = holder or claims.name
        self._slots = slots
        self._taking = False
        self._ended: asyncio.Future[str] | None = None
        """Resolves to the reason why the claim was last lost or released."""
        self._claims = claims
        self._group = claims.group
        self.name = name
        self._ttl = claims.ttl_s if ttl is None else ttl
        self._timeout = timeout
        self._value = value
        self._wait = wait and timeout != 0
        self._is_immediate = wait and timeout == 0
        self._owner = b""
        self._lease: Lease | None = None
        self._scope = CancelScope()
        self._token = 0
        self._unanswered = 0
        """The requests for the claim that may still be applied."""
        self._grant: Grant | None = None
        """The latest grant."""
        self._drained: asyncio.Future[None] | None = None
        """Resolves when the writes have ended for which the latest release waits."""
        self._blocks: list[tuple[object, Grant, CancelScope]] = []
        """The open blocks with their tasks. There are several only after an early release."""

    @property
    def lost(self) -> bool:
        """True unless the lock or leadership is currently held."""
        if self._lease is None or self._grant is None or self._token == 0:
            return True
        return bool(self._lease.lost or self._grant.why_lost)

    @property
    def held(self) -> IsHeld:
        """A condition for a transaction, as in `If(lock.held)`, which the cluster evaluates."""
        return IsHeld(self.name, self._fence)

    def _fence(self) -> bytes:
        return LOST if self._grant is None or self.lost else self._grant.claim

    async def wait_lost(self) -> str:
        """Wait until the lock or leadership is lost or released. This call does not raise.

        Returns:
            The reason. The call returns immediately if nothing is held.
        """
        return "it is not held" if self._ended is None else await shield(self._ended)

    async def _record(
        self, level: str, timeout: float | None
    ) -> LockRecord | ElectionRecord | None:
        query = Machine.lock if self.kind == "lock" else Machine.election
        return await self._group.read(level, timeout, query, self.name)

    async def _holding(self, level: str, timeout: float | None) -> dict[bytes, Holder]:
        argument_checks.name(self.name)
        return holding(await self._record(level, timeout))

    async def _others(self) -> list[Holder]:
        """Return the other holders according to a local read."""
        try:
            found = await self._holding("local", WHO_WAIT_S)
        except QuorateError:
            return []
        return [one for owner, one in found.items() if owner != self._owner]

    # --- entering and leaving ---------------------------------------------------------------------

    async def _enter(self) -> None:
        await self._hold()
        assert self._grant is not None
        self._scope.enter()
        self._blocks.append((asyncio.current_task(), self._grant, self._scope))
        add_grant(self._grant)

    async def _hold(self) -> None:
        if self._lease is not None or self._taking:
            raise RuntimeError(
                f"this {self.kind} object is in use; create a new one for each holder"
            )
        check_claim(f"{self.kind} {self.name!r}")
        chance = self._group.rng.randbytes(locks.CHANCE_BYTES)
        self._owner = locks.owner_of(chance, self._slots, self._group.clock.wall(), self._holder)
        self._taking = True
        try:
            with OutcomeTracker() as outcome:
                await self._take_or_withdraw(outcome)
        finally:
            self._taking = False
        assert self._lease is not None
        self._scope = CancelScope()
        claim = encode_claim(self.kind, self.name, self._lease.id, self._owner)
        what, now = f"{self.kind} {self.name!r}", self._group.clock.monotonic
        self._grant = Grant(claim, what, self._group, self._lease, now)
        self._ended = self._group.own_loop.create_future()
        self._claims.held += 1
        self._lease.when_lost(self._on_lost)

    async def _take_or_withdraw(self, outcome: OutcomeTracker) -> None:
        try:
            async with asyncio.timeout(self._timeout or None):
                await self._take(outcome)
        except BaseException as error:
            release = self._give_up()
            # A refused claim blocks nobody. If it were tracked, all refused ones would ask again.
            if release is not None and (outcome.may_be_applied or self._unanswered):
                self._claims.leave(self.kind, self.name, release)
                if outcome.may_be_applied and isinstance(error, Exception):
                    # The group can grant the claim until it has applied the release.
                    outcome.may_be_applied = not await is_withdrawn(release)
            if self._is_immediate and isinstance(error, Held):
                raise Timeout(f"{error}, and the timeout is 0") from None
            if isinstance(error, QuorateError) or not isinstance(error, TimeoutError):
                raise
            others = await self._others()
            who = f"; it is {in_words(others)}" if others else ""
            raise Timeout(
                f"{self.kind} {self.name!r}: not granted within {self._timeout} s{who}"
            ) from None

    async def _take(self, outcome: OutcomeTracker, *, may_reuse: bool = True) -> None:
        leases, spare = self._claims.leases, None
        self._unanswered = 0
        if (ttl := self._ttl) is None:
            self._lease = await self._repeat(lambda left_s: leases.session(timeout=left_s))
        else:
            async with self._claims.granting:
                spare = may_reuse and self._claims.spare.take(ttl)
                self._lease = spare or await self._repeat(lambda s: leases.grant(ttl, timeout=s))
        self._claims.by_lease.setdefault(self._lease.id, set()).add(self)
        while True:
            overflow = self._claims.overflow.get((self.kind, self.name))
            is_crowded = self._wait and overflow and overflow.turn.locked()
            answer = results.QUEUE_FULL if is_crowded else await self._request(outcome)
            while self._wait and answer == results.QUEUE_FULL:
                answer = await self._request_when_room(outcome)
            if spare and answer == results.LEASE_EXPIRED:  # it was revoked while it was spare
                self._give_up()
                await self._take(outcome, may_reuse=False)
                return
            _, token, place = results.raise_for(answer, f"{self.kind} {self.name!r}")
            outcome.may_be_applied = place >= 0
            if token or (place >= 0 and self._wait):
                break
            if place > 0:  # a sharer learns whether there is room only by joining the queue
                token = await self._token_beside()
                break
            if not await self._claims.wait_left(self.kind, self.name):
                raise self._held_by(await self._others())
        self._token = token or await self._wait_in_line()

    async def _request(self, outcome: OutcomeTracker) -> results.Result:
        command = self._acquire_command()

        async def acquire(left_s: float) -> results.Result:
            self._unanswered += 1
            _, _, answer = await self._group.propose(command, 128, left_s)
            self._unanswered -= 1
            return answer

        try:
            return await self._repeat(acquire)
        except asyncio.CancelledError:  # the timeout; other errors know their outcome
            outcome.may_be_applied = True
            raise

    async def _request_when_room(self, outcome: OutcomeTracker) -> results.Result:
        """Wait, without commits, until a full queue has room. Then try to join it."""
        assert self._lease is not None
        overflow = self._claims.overflow.setdefault((self.kind, self.name), OverflowWaiters())
        checks = 0
        async with overflow.turn:
            while overflow.room <= 0:
                if self._lease.lost:
                    return results.LEASE_EXPIRED
                checks, jitter = checks + 1, self._group.rng.random()
                await asyncio.sleep(backoff_s(checks, BACKOFF_FIRST_S, BACKOFF_MAX_S, jitter))
                waiters = count_waiters(await self._record("local", None))
                overflow.room = locks.QUEUE_WAITERS_MAX - waiters - overflow.joining
            overflow.room -= 1
        overflow.joining += 1
        try:
            if (answer := await self._request(outcome)) == results.QUEUE_FULL:
                overflow.room = 0  # other processes have taken it
            return answer
        finally:
            overflow.joining -= 1

    def _repeat[T](self, step: Callable[[float], Awaitable[T]]) -> Awaitable[T]:
        timeout_s, chance = self._group.seconds(None), self._group.rng.random
        return FAILOVER.request(step, request_id="", timeout_s=timeout_s, chance=chance)

    def _held_by(self, others: list[Holder]) -> Held:
        text = f"{self.kind} {self.name!r} is {in_words(others)}"
        return Held(text, others[0] if others else None)

    async def _token_beside(self) -> int:
        await self._claims.wait_left(self.kind, self.name)
        found = await self._holding("linearizable", None)
        if self._owner not in found:
            raise self._held_by(list(found.values()))
        return found[self._owner].token

    async def _wait_in_line(self) -> int:
        assert self._lease is not None
        place = ClaimId(self.kind, self.name, self._lease.id, self._owner)
        token = await self._group.wait_granted(place, self._lease)
        if token is None:
            why = self._lease.lost or "it expired or was revoked"
            raise LeaseExpired(
                f"{self.kind} {self.name!r}: the lease ended while waiting in the queue: {why}"
            )
        return token

    async def _leave(self, raised: BaseException | None) -> None:
        """Release the claim at the end of the block, and raise `LockLost` if it was lost."""
        own = [at for at, block in enumerate(self._blocks) if block[0] is asyncio.current_task()]
        _, grant, scope = self._blocks.pop(own[-1] if own else 0)
        remove_grant(grant)
        grant.check_lease()
        try:
            # It raises `CancelledError` after a cancellation from outside.
            lost = await scope.leave(raised, grant.error if grant.state == "lost" else None)
        finally:
            release = self._give_up() if grant is self._grant else None
        if lost is None and grant.state != "lost":
            await self._wait_released(release, may_be_long=isinstance(raised, Exception | None))
            lost = grant.error() if grant.why_lost and raised is None else None
        if lost is not None:
            raise lost
        # The tasks of a `TaskGroup` may learn of the loss before their block does.
        if grant.state == "lost" and _is_group_of_losses(raised):
            raise grant.error() from raised

    def _on_lost(self, why: str) -> None:
        assert self._grant is not None
        self._grant.lose(why)
        self._scope.trip(self._grant.error)
        if self._lease is not None:  # the holder may never call `release`
            self._claims.forget(self, self._lease.id)
        self._end(why)

    def _end(self, why: str) -> None:
        if self._ended is not None and not self._ended.done():
            self._claims.held -= 1
            self._claims.acquired.pop(self, None)
            self._ended.set_result(why)

    # --- releasing --------------------------------------------------------------------------------

    async def _wait_released(self, release: Release | None, *, may_be_long: bool = True) -> None:
        """Wait for the writes in flight if that `may_be_long`, and then `RELEASE_WAIT_S` at most.

        The release continues in the background.
        """
        if release is not None:
            if may_be_long and self._drained is not None:
                await asyncio.wait((self._drained, release), return_when=asyncio.FIRST_COMPLETED)
            await asyncio.wait((release,), timeout=RELEASE_WAIT_S)

    def _give_up(self) -> Release | None:
        """Start the release in its own task, because the caller may have been cancelled."""
        lease, grant = self._lease, self._grant if self._token else None
        self._lease, self._token, self._drained = None, 0, None
        if lease is None:
            return None
        lease.no_longer(self._on_lost)
        self._claims.forget(self, lease.id)
        self._end(lease.lost or "it was released")
        leases = self._claims.leases
        if grant is not None:
            grant.check_lease()
        command = self._release_command(lease.id)
        if grant is None or grant.state == "lost":
            return leases.undoing.soon(command) if self._ttl is None else leases.drop(lease)
        # A late request would take the lock again. Only the end of its lease prevents that.
        is_reusable = self.kind == "lock" and not self._unanswered
        release = partial(self._release_held, grant, lease, command, is_reusable)
        grant.state = "draining"
        if not grant.calls:
            grant.state = "releasing"
            if not grant.writes:
                return leases.undoing.run(release())
        self._drained = self._group.own_loop.create_future()
        return leases.undoing.run(_drain(grant, lease, self._drained, release))

    async def _release_held(
        self, grant: Grant, lease: Lease, command: Command, is_reusable: bool
    ) -> results.Result | None:
        """Release the claim. The answer ends its fence, or shows that it had been lost."""
        leases, why_lost = self._claims.leases, UNCONFIRMED
        try:
            answer = await self._propose_release(grant, command)
            if answer == results.NOT_HOLDER:
                # While its lease lives, only an earlier attempt can have removed the claim.
                with suppress(QuorateError):
                    why_lost = "" if await self._repeat(partial(leases.keep, lease.id)) else ENDED
            elif answer is not None:
                why_lost = "" if is_clean(answer) else ENDED
            return answer
        finally:
            grant.end(why_lost)
            if self._ttl is not None:
                is_spare = is_reusable and not grant.why_lost
                dispose = self._claims.spare.add if is_spare else leases.drop
                dispose(lease)

    async def _propose_release(self, grant: Grant, command: Command) -> results.Result | None:
        """Propose a release, with a record for the turns of unfinished asks if there are any."""
        group, until_answered = self._group, self._claims.leases.undoing.until_answered
        if not grant.asks:
            return await until_answered(command)
        key = release_key(grant.claim)
        answer = await until_answered(commands.once(key, command[0], command))
        if answer is None or results.is_failed(answer):  # the group has no room for the record
            return await until_answered(command)

        def forget() -> None:
            if group.own_loop.is_current:  # after an ask on another loop, the record only expires
                group.once.forget_soon(key)

        grant.on_asks_ended = forget
        if not grant.asks:
            forget()
        return answer[3]

    # --- commands for locks and elections ---------------------------------------------------------

    def _acquire_command(self) -> Command:
        assert self._lease is not None
        lease, owner = self._lease.id, self._owner
        if self.kind == "lock":
            return commands.lock_acquire(
                self.name, lease, owner, wait=self._wait or self._slots > 1
            )
        return commands.election_campaign(self.name, lease, self._value, owner, wait=self._wait)

    def _release_command(self, lease: int) -> Command:
        if self.kind == "lock":
            return commands.lock_release(self.name, lease, self._owner)
        return commands.election_resign(self.name, lease, self._owner)

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._leave(value)


def _is_group_of_losses(error: object) -> bool:
    return isinstance(error, ExceptionGroup) and not cast(Any, error).split(LockLost)[1]


async def _drain(
    grant: Grant,
    lease: Lease,
    drained: asyncio.Future[None],
    release: Callable[[], Awaitable[results.Result | None]],
) -> results.Result | None:
    """Release a claim once its writes have ended, or it is lost."""
    lease.when_lost(grant.lose)
    try:
        await grant.wait_while(lambda: grant.calls)
        if grant.state == "draining":
            grant.state = "releasing"
        await grant.wait_while(lambda: grant.writes)
    except asyncio.CancelledError:
        grant.lose(UNCONFIRMED)
        raise
    finally:
        lease.no_longer(grant.lose)
        resolve(drained)
    return await release()
