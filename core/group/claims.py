"""The logic shared by locks and elections: a claim that is held while its lease is valid.

A claim is a (lease, owner) pair. The owner is random for each claim, so two claims are never
confused. A caller that finishes, times out or is cancelled releases its claim or leaves the queue.
The release is retried in the background until the group answers, so a new attempt is never blocked
by an earlier one from the same host whose answer was lost. The block that runs under a claim is
cancelled when the lease is lost.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from types import TracebackType

from quorate.core.errors import Held, LeaseExpired, LockLost, QuorateError, Timeout
from quorate.core.group.cancel_scope import CancelScope
from quorate.core.group.holders import Holder, holding, in_words
from quorate.core.group.leases import Lease, Leases
from quorate.core.group.transport import GroupTransport
from quorate.core.group.wait_queue import ClaimId, Kind
from quorate.core.machine import argument_checks, commands, locks, results
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.retry import OutcomeTracker, backoff_s
from quorate.core.tasks import shield
from quorate.core.usage_warnings import warn_once

RELEASE_WAIT_S = 2.0
"""How long the end of a block waits for the release, which then continues in the background."""
HOLDER_BYTES_MAX = 128
WHO_WAIT_S = 0.25
"""How long a rejected client waits to learn who holds the claim."""
BACKOFF_FIRST_S = 1.0
BACKOFF_MAX_S = 2.0
"""The longest wait before a claim tries again to join a full queue."""
WITHDRAW_WAIT_S = 0.25
"""How long it waits to leave the queue. After that, the outcome of its call is unknown."""
on_claim = ContextVar[Callable[[str], None] | None]("quorate_on_claim", default=None)
"""Is told of each claim that is attempted in its context, such as "lock 'database'"."""


@dataclass(slots=True)
class LocalParties:
    """The parties of one process at one barrier. One at a time checks the rows for all of them."""

    present: int = 0
    unseen: set[int] = field(default_factory=set[int])
    """The leases of parties that may have completed a round that has not been written yet."""
    check_lock: asyncio.Lock = field(default_factory=asyncio.Lock)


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
        self.last_sharers: dict[str, tuple[int, asyncio.Future[None]]] = {}
        """By lock, the revision and the wait of the last local sharer to join the queue."""
        self.ttl_s = ttl_s
        self.group = group
        self.leases = leases
        self.held = 0
        self.acquired: dict[Claim, Lease] = {}
        """Claims taken with `acquire`, which no block will release."""
        self.by_lease: dict[int, set[Claim]] = {}
        """The claims that are held or awaited."""
        self._leaving: dict[asyncio.Task[bool], tuple[str, str]] = {}

    def are_all_held(self, lease: int) -> bool:
        """Return whether a lease has claims, and none of them waits for its grant."""
        return lease in self.by_lease and not any(claim.lost for claim in self.by_lease[lease])

    def forget(self, claim: Claim, lease: int) -> None:
        claims = self.by_lease.get(lease, set())
        claims.discard(claim)
        if not claims:
            self.by_lease.pop(lease, None)

    def leave(self, kind: str, name: str, task: asyncio.Task[bool] | None) -> None:
        """Track the release of a possibly granted claim. `task` ends once it is gone."""
        if task is not None:
            self._leaving[task] = (kind, name)
            task.add_done_callback(lambda _: self._leaving.pop(task, None))

    async def wait_left(self, kind: str, name: str) -> bool:
        """Wait for this lock's or election's pending releases. Return False if it had none."""
        leaving = [task for task, claim in self._leaving.items() if claim == (kind, name)]
        if leaving:
            await asyncio.wait(leaving)
        return bool(leaving)

    async def stop(self) -> None:
        """Wait for the releases in flight."""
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
        self._wait = wait
        self._owner = b""
        self._lease: Lease | None = None
        self._scope = CancelScope()
        self._token = 0

    @property
    def lost(self) -> bool:
        """True unless the lock or leadership is currently held."""
        return self._lease is None or self._token == 0 or bool(self._lease.lost)

    async def wait_lost(self) -> str:
        """Wait until the lock or leadership is lost or released. This call does not raise.

        Returns:
            The reason. The call returns immediately if nothing is held.
        """
        return "it is not held" if self._ended is None else await shield(self._ended)

    async def _holding(self, level: str, timeout: float | None) -> dict[bytes, Holder]:
        argument_checks.name(self.name)
        query = Machine.lock if self.kind == "lock" else Machine.election
        return holding(await self._group.read(level, timeout, query, self.name))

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
        self._scope.enter()

    async def _hold(self) -> None:
        if self._lease is not None or self._taking:
            raise RuntimeError(
                f"this {self.kind} object is in use; create a new one for each holder"
            )
        if (observer := on_claim.get()) is not None:
            observer(f"{self.kind} {self.name!r}")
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
        self._ended = self._group.own_loop.create_future()
        self._claims.held += 1
        self._lease.when_lost(self._on_lost)

    async def _take_or_withdraw(self, outcome: OutcomeTracker) -> None:
        try:
            async with asyncio.timeout(self._timeout):
                await self._take(outcome)
        except BaseException as error:
            self._claims.leave(self.kind, self.name, release := self._give_up())
            if release is not None and outcome.may_be_applied and isinstance(error, Exception):
                # The group can grant the claim until it has applied the release.
                await asyncio.wait([release], timeout=WITHDRAW_WAIT_S)
                has_ended = release.done() and not release.cancelled()
                outcome.may_be_applied = not (has_ended and release.result())
            if isinstance(error, QuorateError) or not isinstance(error, TimeoutError):
                raise
            others = await self._others()
            who = f"; it is {in_words(others)}" if others else ""
            raise Timeout(
                f"{self.kind} {self.name!r}: not granted within {self._timeout} s{who}"
            ) from None

    async def _take(self, outcome: OutcomeTracker) -> None:
        leases = self._claims.leases
        if self._ttl is None:
            self._lease = await leases.session()
        else:
            self._lease = await leases.grant(self._ttl)
        self._claims.by_lease.setdefault(self._lease.id, set()).add(self)
        refusals = 0
        while True:
            try:
                _, _, answer = await self._group.propose(self._acquire_command(), 128, None)
            except asyncio.CancelledError:  # the timeout; other errors know their outcome
                outcome.may_be_applied = True
                raise
            if self._wait and answer == results.QUEUE_FULL:
                refusals, jitter = refusals + 1, self._group.rng.random()
                await asyncio.sleep(backoff_s(refusals, BACKOFF_FIRST_S, BACKOFF_MAX_S, jitter))
                continue
            revision, token, place = results.raise_for(answer, f"{self.kind} {self.name!r}")
            outcome.may_be_applied = place >= 0
            if token or (place >= 0 and self._wait):
                break
            if place > 0:  # a sharer learns whether there is room only by joining the queue
                token = await self._token_beside()
                break
            if not await self._claims.wait_left(self.kind, self.name):
                raise self._held_by(await self._others())
        if not token and self._slots > 1:
            token = await self._wait_behind_sharers(revision)
        self._token = token or await self._wait_in_line()

    def _held_by(self, others: list[Holder]) -> Held:
        text = f"{self.kind} {self.name!r} is {in_words(others)}"
        return Held(text, others[0] if others else None)

    async def _token_beside(self) -> int:
        await self._claims.wait_left(self.kind, self.name)
        found = await self._holding("linearizable", None)
        if self._owner not in found:
            raise self._held_by(list(found.values()))
        return found[self._owner].token

    async def _wait_behind_sharers(self, revision: int) -> int:
        """Wait for the local sharer ahead of this one, so that only the first watches the queue."""
        last, own = self._claims.last_sharers, self._group.own_loop.create_future()
        joined, ahead = last.get(self.name, (0, None))
        last[self.name] = revision, own
        try:
            if ahead is not None and joined < revision:
                await shield(ahead)
            return await self._wait_in_line()
        finally:
            own.set_result(None)
            if last.get(self.name) == (revision, own):
                del last[self.name]

    async def _wait_in_line(self) -> int:
        assert self._lease is not None
        place = ClaimId(self.kind, self.name, self._lease.id, self._owner)
        token = await self._group.wait_granted(place, self._lease)
        if token is None:
            raise LeaseExpired(
                f"{self.kind} {self.name!r}: the lease ended while waiting in the queue"
            )
        return token

    async def _leave(self, raised: type[BaseException] | None) -> None:
        """Release the claim at the end of the block, and raise `LockLost` if it was lost."""
        if self._lease is not None:
            self._lease.no_longer(self._on_lost)
        why = self._lease and self._lease.lost
        try:
            error = await self._scope.leave(raised)
        finally:
            release = self._give_up()
        if error is not None:
            raise error
        if why and raised is None:  # after a pause, the block can end before the lease's timer runs
            warn_once(
                f"late block of a {self.kind}",
                f"{self.kind} {self.name!r} was lost before its block ended ({why}), so another "
                "holder may have had it. Raise `ttl`, avoid blocking calls, or use its token.",
            )
        await self._wait_released(release)

    def _on_lost(self, why: str) -> None:
        self._scope.trip(lambda: LockLost(f"{self.kind} {self.name!r} is lost: {why}"))
        if self._lease is not None:  # the holder may never call `release`
            self._claims.forget(self, self._lease.id)
        self._end(why)

    def _end(self, why: str) -> None:
        if self._ended is not None and not self._ended.done():
            self._claims.held -= 1
            self._claims.acquired.pop(self, None)
            self._ended.set_result(why)

    # --- releasing --------------------------------------------------------------------------------

    async def _wait_released(self, release: asyncio.Task[bool] | None) -> None:
        """Wait up to `RELEASE_WAIT_S`, after which the release continues in the background."""
        if release is not None:
            await asyncio.wait((release,), timeout=RELEASE_WAIT_S)

    def _give_up(self) -> asyncio.Task[bool] | None:
        """Start the release in its own task, because the caller may have been cancelled."""
        lease, self._lease, self._token = self._lease, None, 0
        if lease is None:
            return None
        lease.no_longer(self._on_lost)
        self._claims.forget(self, lease.id)
        self._end(lease.lost or "it was released")
        if self._ttl is not None:
            return self._claims.leases.drop(lease)
        return self._claims.leases.undoing.soon(self._release_command(lease.id))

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
        await self._leave(kind)
