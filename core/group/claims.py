"""Holding something as long as a lease lives: what locks and elections have in common.

The law of this file: a claim is (lease, owner), with an owner drawn at random for every claim, so
no two claims are ever taken for one. Whoever leaves (done, out of time, cancelled) leaves the line
or gives up what it holds, in the background if it must: the group is asked until it answers. So who
tries again is never kept out by a try of its own host whose answer was lost. The
body that runs under a claim is cancelled when the lease is lost."""

from __future__ import annotations

import asyncio
from types import TracebackType

from quorate.core.errors import LeaseExpired, LockLost, QuorateError, Refused, Timeout
from quorate.core.group.leases import Lease, Leases
from quorate.core.group.lines import Kind, Place
from quorate.core.group.scope import CancelScope
from quorate.core.group.way import Way
from quorate.core.machine import commands, results
from quorate.core.machine.commands import Command

RELEASE_WAIT_S = 2.0
"""How long the end of a block waits for the release; it goes on in the background."""
OWNER_BYTES = 12


class Claims:
    """What the claims of one host share."""

    def __init__(self, group: Way, leases: Leases, ttl_s: float | None = None) -> None:
        """`ttl_s`: of claims that name none; None: they stand on the session lease."""
        self.ttl_s = ttl_s
        self.group = group
        self.leases = leases
        self.held = 0
        self._leaving: dict[asyncio.Task[None], tuple[Kind, str]] = {}

    def leave(self, kind: Kind, name: str, task: asyncio.Task[None] | None) -> None:
        """Somebody here gave up a claim that the group may have taken; `task` ends when it is
        gone."""
        if task is not None:
            self._leaving[task] = (kind, name)
            task.add_done_callback(lambda _: self._leaving.pop(task, None))

    async def wait_left(self, kind: Kind, name: str) -> bool:
        """Wait until those are gone; False if there are none."""
        leaving = [task for task, claim in self._leaving.items() if claim == (kind, name)]
        if leaving:
            await asyncio.wait(leaving)
        return bool(leaving)

    async def stop(self) -> None:
        """Let the releases that are on their way end."""
        await self.leases.undoing.stop()

    def statistics(self) -> dict[str, object]:
        return {"held": self.held, "releasing": self.leases.undoing.waiting}


class Claim:
    """One try to hold a lock or to lead, as an async context manager.

    `ttl`: an own lease of so many seconds; None: the host's session lease. `timeout`: how long to
    stand in line in seconds; None: without end."""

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
    ) -> None:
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
        """No longer held, or never was."""
        return self._lease is None or self._token == 0 or bool(self._lease.lost)

    # --- the block -------------------------------------------------------------------------------

    async def _enter(self) -> None:
        if self._lease is not None:
            raise RuntimeError(f"this {self.kind} object is in use; make another one")
        self._owner = self._group.rng.randbytes(OWNER_BYTES)
        try:
            async with asyncio.timeout(self._timeout):
                await self._take()
        except TimeoutError as error:
            self._claims.leave(self.kind, self.name, self._give_up())
            if isinstance(error, QuorateError):
                raise
            raise Timeout(
                f"{self.kind} {self.name!r}: not granted within {self._timeout} s"
            ) from None
        except BaseException:
            self._claims.leave(self.kind, self.name, self._give_up())
            raise
        assert self._lease is not None
        self._scope = CancelScope()
        self._scope.enter()
        self._claims.held += 1
        self._lease.when_lost(self._on_lost)

    async def _take(self) -> None:
        leases = self._claims.leases
        if self._ttl is None:
            self._lease = await leases.session()
        else:
            self._lease = await leases.grant(self._ttl)
        while True:
            _, _, answer = await self._group.propose(self._acquire_command(), 128, None)
            _, token, place = results.raise_for(answer, f"{self.kind} {self.name!r}")
            if token or place >= 0:
                break
            if not await self._claims.wait_left(self.kind, self.name):
                raise Refused(f"{self.kind} {self.name!r} is held by another")
        self._token = token or await self._wait_in_line()

    async def _wait_in_line(self) -> int:
        assert self._lease is not None
        place = Place(self.kind, self.name, self._lease.id, self._owner)
        token = await self._group.wait_granted(place, self._lease)
        if token is None:
            raise LeaseExpired(f"{self.kind} {self.name!r}: the lease ended while waiting in line")
        return token

    async def _leave(self, raised: type[BaseException] | None) -> None:
        """Leave the block: give up what is held, and say so if it was lost before."""
        lease = self._lease
        if lease is not None:
            lease.no_longer(self._on_lost)
        self._claims.held -= 1
        try:
            error = await self._scope.leave(raised)
        finally:
            release = self._give_up()
        if error is not None:
            raise error
        await self._wait_released(release)

    def _on_lost(self, why: str) -> None:
        self._scope.trip(lambda: LockLost(f"{self.kind} {self.name!r} is lost: {why}"))

    # --- giving up -------------------------------------------------------------------------------

    async def _wait_released(self, release: asyncio.Task[None] | None) -> None:
        """For a while; it goes on in the background."""
        if release is not None:
            await asyncio.wait((release,), timeout=RELEASE_WAIT_S)

    def _give_up(self) -> asyncio.Task[None] | None:
        """Start giving up, in a task of its own: the block may be left by a cancellation."""
        lease, self._lease, self._token = self._lease, None, 0
        if lease is None:
            return None
        if self._ttl is not None:
            return self._claims.leases.drop(lease)
        return self._claims.leases.undoing.soon(self._release_command(lease.id))

    # --- the two kinds ---------------------------------------------------------------------------

    def _acquire_command(self) -> Command:
        assert self._lease is not None
        lease, owner = self._lease.id, self._owner
        if self.kind == "lock":
            return commands.lock_acquire(self.name, lease, owner, wait=self._wait)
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
