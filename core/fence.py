"""Makes the writes inside a lock's or a campaign's block conditional on that lock.

The block puts its `Fence` into the context, so child tasks and threads inherit it. A write carries
the fence's claims to the state machine, which refuses it unless all of them are held.

Invariants:

- A lock is released only when no write that carries its claim is in flight.
- A write counts itself before it looks at the state of a lock, and a release changes that state
  before it looks at the count. Writes from other threads therefore need no mutex.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Generator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from functools import wraps
from typing import Any, Final, Literal, Protocol, TypeVar, cast

from quorate.core.errors import LockLost

F = TypeVar("F", bound=Callable[..., Awaitable[Any]])
LOST: Final = b"\0"
"""Replaces the claims of a fence whose holder knows of a loss. It is never held."""


class Cluster(Protocol):
    """The part of a group transport that identifies its cluster."""

    def group_id(self) -> str: ...


class Validity(Protocol):
    """The part of `Lease` that this module uses."""

    @property
    def lost(self) -> str: ...
    @property
    def remaining(self) -> float: ...


class Grant:
    """One grant of a lock or a leadership, as writes see it.

    Args:
        claim: The encoded claim.
        what: Names the lock in errors.
        cluster: The transport through which it was granted.
        lease: Its lease, or None if the holder is a client of this host.
        now: The monotonic clock of the lease.
    """

    def __init__(
        self,
        claim: bytes,
        what: str,
        cluster: Cluster,
        lease: Validity | None = None,
        now: Callable[[], float] = float,
    ) -> None:
        self.claim = claim
        self.what = what
        self.cluster = cluster
        self.now = now
        self._group_id = cluster.group_id()
        self._lease = lease
        self.state: Literal["held", "draining", "released", "lost"] = "held"
        self.why_lost = ""
        self.valid_until = -math.inf if lease else math.inf
        """Until then, the lease need not be asked."""
        self.writes: list[None] = []
        """An item for each write in flight. Unlike a counter, a list is thread-safe."""
        self.on_drained: Callable[[], object] | None = None

    def is_in(self, cluster: Cluster) -> bool:
        """Return whether the lock belongs to the cluster that a transport reaches."""
        group_id = self._group_id or self.cluster.group_id()
        return cluster is self.cluster or "" != group_id == cluster.group_id()

    def check_lease(self) -> None:
        """Notice a lease that has run out. After a pause, its timer may not have run yet."""
        if self._lease is not None and self.state in ("held", "draining"):
            self.valid_until = self.now() + self._lease.remaining
            if why := self._lease.lost:
                self.lose(why)

    def lose(self, why: str) -> None:
        """Refuse all further writes under this grant."""
        self.why_lost = self.why_lost or why
        self.state = "lost"
        if self.on_drained is not None:
            self.on_drained()

    def error(self) -> LockLost:
        return LockLost(f"{self.what} is lost: {self.why_lost}")


class Fence:
    """The grants on which the writes of a context depend.

    A fence `is_begun` if it belongs to a call that a release waits for. That call stays fenced, so
    what it leaves behind when it is cancelled cannot be applied after the release.
    """

    __slots__ = ("claims", "grants", "is_begun", "lost")

    def __init__(self, grants: tuple[Grant, ...], *, is_begun: bool = False) -> None:
        self.grants = grants
        self.is_begun = is_begun
        self.lost = next((grant for grant in grants if grant.state == "lost"), None)
        self.claims = LOST if self.lost else b"".join([grant.claim for grant in grants])

    def begin(self, cluster: Cluster | None) -> Fence | None:
        """Count a write to `cluster`, or to any. Return the fence to send and then `end`."""
        is_current = True
        for grant in self.grants:
            grant.writes.append(None)
            if (
                grant.state != "held"
                or (cluster is not None and grant.cluster is not cluster)
                or grant.now() >= grant.valid_until
            ):
                is_current = False
        if is_current:
            return self
        current = self.current(cluster)
        grants = () if current is None else current.grants
        Fence(tuple(grant for grant in self.grants if grant not in grants)).end()
        return current

    def current(self, cluster: Cluster | None) -> Fence | None:
        """Return the part of this fence that applies to a write to `cluster` now."""
        for grant in self.grants:
            grant.check_lease()
        grants = tuple(
            grant
            for grant in self.grants
            if (self.is_begun or grant.state in ("held", "lost"))
            and (cluster is None or grant.is_in(cluster))
        )
        return Fence(grants, is_begun=self.is_begun) if grants else None

    def end(self) -> None:
        """Record that the write of `begin` is no longer in flight."""
        for grant in self.grants:
            grant.writes.pop()
            if grant.on_drained is not None and not grant.writes:
                grant.on_drained()

    def error(self) -> LockLost:
        """Return the error of a write that this fence has stopped."""
        if self.lost is not None:
            return LockLost(f"{self.lost.error()}. Nothing was written")
        locks = " or ".join(grant.what for grant in self.grants)
        return LockLost(f"{locks} is lost: its lease expired or was revoked. Nothing was written")


current_fence: Final = ContextVar[Fence | None]("quorate_fence", default=None)
_UNCHANGED: Final = nullcontext()


def add_grant(grant: Grant) -> None:
    """Fence the further writes of the current context with `grant`, too."""
    fence = current_fence.get()
    outer = () if fence is None else fence.grants
    current_fence.set(Fence((*(other for other in outer if other.state != "released"), grant)))


def remove_grant(grant: Grant) -> None:
    """Undo `add_grant`. Blocks may end in any order."""
    if (fence := current_fence.get()) is not None:
        grants = tuple(other for other in fence.grants if other is not grant)
        current_fence.set(Fence(grants) if grants else None)


def refuse_if_lost(cluster: Cluster) -> None:
    """Raise `LockLost` if the caller is fenced by a lock of `cluster` that is known to be lost."""
    fence = current_fence.get()
    if fence is not None and (fence := fence.current(cluster)) and fence.lost:
        raise fence.error()


def fenced_by(fence: Fence | None) -> AbstractContextManager[object]:
    """Run a block under another caller's fence, or under none."""
    return _UNCHANGED if fence is current_fence.get() else _fenced_by(fence)


@contextmanager
def _fenced_by(fence: Fence | None) -> Generator[None]:
    token = current_fence.set(fence)
    try:
        yield
    finally:
        with suppress(ValueError):  # the coroutine is being closed from another context
            current_fence.reset(token)


def write_in_flight() -> AbstractContextManager[object]:
    """Make a release wait for a block that writes after an `await`, and keep its writes fenced."""
    fence = current_fence.get()
    return _UNCHANGED if fence is None or fence.is_begun else _WriteInFlight(fence)


class _WriteInFlight:
    __slots__ = ("_fence", "_token")

    def __init__(self, fence: Fence) -> None:
        self._fence = fence.begin(None)

    def __enter__(self) -> None:
        self._token = current_fence.set(self._fence and Fence(self._fence.grants, is_begun=True))

    def __exit__(self, *raised: object) -> None:
        if self._fence is not None:
            self._fence.end()
        with suppress(ValueError):  # as in `_fenced_by`
            current_fence.reset(self._token)


def unfenced(method: F) -> F:
    """Run a method without its caller's fence, because its writes are the library's own."""

    @wraps(method)
    async def call(*args: Any, **options: Any) -> Any:
        with fenced_by(None):
            return await method(*args, **options)

    return cast(F, call)
