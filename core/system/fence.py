"""Makes the writes of the holder of a lock or a leadership conditional on it.

A block or `acquire` puts its `Fence` into the context, so child tasks and threads inherit it. A
write carries the fence's claims to the state machine, which refuses it unless all of them are held.
An ask carries them to its turn (`core/group/borrowed_claims.py`).

Invariants:

- A lock is released only when no write that carries its claim is in flight.
- A write goes without that claim only after the cluster has confirmed a clean release.
- A write counts itself before it looks at the state of a lock, and a release changes that state
  before it looks at the count. Writes from other threads therefore need no mutex.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Generator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import Context, ContextVar
from functools import wraps
from threading import current_thread, get_ident
from typing import Any, Final, Literal, Protocol, cast
from weakref import ref

from quorate.core.errors import LockLost, Timeout

LOST: Final = b"\0"
"""Replaces the claims of a fence whose holder knows of a loss. It is never held."""
ENDED: Final = "its lease expired or was revoked"


class GroupIdentity(Protocol):
    """The part of a group transport that identifies its cluster."""

    def group_id(self) -> str: ...


class LeaseStatus(Protocol):
    """The part of `Lease` that this module uses."""

    @property
    def lost(self) -> str: ...
    @property
    def remaining(self) -> float: ...


class Grant:
    """One grant of a lock or a leadership, as writes see it.

    A release is "draining" while it waits for the calls that began before it. It is then
    "releasing" until the cluster answers, and further writes wait for that answer.

    Args:
        claim: The encoded claim.
        what: Names the lock in errors.
        cluster: The transport through which it was granted.
        lease: Its lease, or None if the holder is a client of this host.
        now: The monotonic clock of the lease.
        is_borrowed: Whether an ask has brought it to a turn. Its release then waits for nothing.
    """

    def __init__(
        self,
        claim: bytes,
        what: str,
        cluster: GroupIdentity,
        lease: LeaseStatus | None = None,
        now: Callable[[], float] = float,
        *,
        is_borrowed: bool = False,
    ) -> None:
        self.claim = claim
        self.is_borrowed = is_borrowed
        self.holder: Callable[[], object] | None = None
        """Returns the task or thread that has taken it with `acquire`, while that exists."""
        self.is_given_up = False
        """Whether `release` was called after `acquire`."""
        self.what = what
        self.cluster = cluster
        self.now = now
        self._group_id = cluster.group_id()
        self._lease = lease
        self.state: Literal["held", "draining", "releasing", "released", "lost"] = "held"
        self.why_lost = ""
        self.valid_until = -math.inf if lease else math.inf
        """Until then, the lease need not be asked."""
        self.writes: list[None] = []
        """An item for each write in flight. Unlike a counter, a list is thread-safe."""
        self.calls: list[None] = []
        """Likewise for each `write_in_flight` block that began while the lock was held."""
        self.asks: list[None] = []
        """Likewise for each ask whose turn may still depend on the claim."""
        self.on_asks_ended: Callable[[], object] | None = None
        self._waiters: dict[Callable[[], object], None] = {}

    def is_in(self, cluster: GroupIdentity) -> bool:
        """Return whether the lock belongs to the cluster that a transport reaches."""
        if self.is_borrowed:  # another transport could not tell a release from a loss
            return cluster is self.cluster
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
        self.notify()

    def end(self, why_lost: str) -> None:
        """Record the outcome of the release, which is clean without a reason for a loss."""
        self.why_lost = self.why_lost or why_lost
        self.state = "lost" if self.why_lost else "released"
        self.notify()

    def count_off(self, in_flight: list[None]) -> None:
        """Remove an item from `writes` or `calls`."""
        in_flight.pop()
        if self._waiters and not in_flight:
            self.notify()

    def end_ask(self) -> None:
        """Remove an item from `asks`."""
        self.asks.pop()
        if self.on_asks_ended is not None and not self.asks:
            self.on_asks_ended()

    def notify(self) -> None:
        """Have each `wait_while` check its condition."""
        for wake in list(self._waiters):
            wake()

    async def wait_while(self, condition: Callable[[], object]) -> None:
        """Wait until a condition on this grant is false, or the grant is lost."""
        loop, changed, thread = asyncio.get_running_loop(), asyncio.Event(), get_ident()

        def wake() -> None:  # a write may run on the loop of another client, in another thread
            if get_ident() == thread:
                changed.set()
            else:
                loop.call_soon_threadsafe(changed.set)

        self._waiters[wake] = None
        try:
            while condition() and self.state != "lost":
                await changed.wait()
                changed.clear()
        finally:
            del self._waiters[wake]

    def error(self) -> LockLost:
        return LockLost(f"{self.what} is lost: {self.why_lost}")


class Fence:
    """The grants on which the writes of a context depend.

    Inside a `write_in_flight` block, `pinned` has the grants whose release waits for it. They fence
    even after their release, so that what a cancelled call leaves behind is not applied.
    """

    __slots__ = ("claims", "grants", "lost", "pinned", "releasing")

    def __init__(self, grants: tuple[Grant, ...], pinned: tuple[Grant, ...] | None = None) -> None:
        self.grants = grants
        self.pinned = pinned
        self.lost: Grant | None = None
        self.releasing: Grant | None = None
        """A grant for whose release a write must wait."""
        for grant in grants:
            if grant.state == "lost":
                self.lost = self.lost or grant
            elif grant.state in ("releasing", "released") and grant not in (pinned or ()):
                self.releasing = grant
        self.claims = LOST if self.lost else b"".join([grant.claim for grant in grants])

    def begin(self, cluster: GroupIdentity | None) -> Fence | None:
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

    def current(self, cluster: GroupIdentity | None) -> Fence | None:
        """Return the part of this fence that applies to a write to `cluster` now."""
        for grant in self.grants:
            grant.check_lease()
        grants = tuple(
            grant
            for grant in self.grants
            if (grant.state != "released" or grant in (self.pinned or ()))
            and (cluster is None or grant.is_in(cluster))
        )
        return Fence(grants, self.pinned) if grants else None

    def end(self) -> None:
        """Record that the write of `begin` is no longer in flight."""
        for grant in self.grants:
            grant.count_off(grant.writes)

    def begin_ask(self, cluster: GroupIdentity) -> Fence | None:
        """Count an ask to `cluster`. Return the fence to send with it, and then to `end_ask`.

        An ask cannot wait for a release, or later messages would overtake it. It goes without a
        claim that is being released.
        """
        for grant in self.grants:
            grant.asks.append(None)
        current = self.current(cluster)
        grants = current.grants if current else ()
        sent = tuple(grant for grant in grants if grant.state not in ("releasing", "released"))
        for grant in self.grants:
            if grant not in sent:
                grant.end_ask()
        return Fence(sent) if sent else None

    def end_ask(self) -> None:
        """Record that no turn depends on the claims of `begin_ask` any more."""
        for grant in self.grants:
            grant.end_ask()

    async def wait_released(self, timeout_s: float) -> float:
        """End a write that is `releasing`, and return the seconds left to `begin` it again."""
        self.end()
        grant, now = self.releasing, asyncio.get_running_loop().time
        assert grant is not None
        until = now() + timeout_s
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await grant.wait_while(lambda: grant.state == "releasing")
        if (left_s := until - now()) <= 0 or grant.state == "releasing":
            raise Timeout(f"the release of {grant.what} is not confirmed yet. Nothing was written")
        return left_s

    def on_refused(self) -> LockLost:
        """Record that the cluster has refused a write, and return its error."""
        grant, *others = self.grants  # the answer does not say which of several is lost
        if not others and grant.state in ("held", "draining"):
            grant.lose(ENDED)
        return self.error()

    def error(self) -> LockLost:
        """Return the error of a write that this fence has stopped."""
        if self.lost is not None:
            hint = ""
            if self.lost.holder:
                hint = (
                    "; acquire() fences its task until release(), and the tasks that it starts "
                    "meanwhile. If this task does not need that lock, acquire each lock in the "
                    "task that it protects"
                )
            return LockLost(f"{self.lost.error()}. Nothing was written{hint}")
        locks = " or ".join(grant.what for grant in self.grants)
        return LockLost(f"{locks} is lost: {ENDED}. Nothing was written")


current_fence: Final = ContextVar[Fence | None]("quorate_fence", default=None)
_UNCHANGED: Final = nullcontext()


def add_grant(grant: Grant) -> None:
    """Fence the further writes of the current context with `grant`, too."""
    fence = current_fence.get()
    outer = () if fence is None else fence.grants
    current_fence.set(Fence((*(other for other in outer if not _is_over(other, grant)), grant)))


def _is_over(old: Grant, new: Grant) -> bool:
    """Return whether a grant was released, or was acquired, lost, and is now being taken again."""
    if old.state == "lost" and old.holder is not None:
        return old.what == new.what and old.is_in(new.cluster)
    return old.state == "released"


def remove_grant(grant: Grant) -> None:
    """Undo `add_grant`. Blocks may end in any order."""
    if (fence := current_fence.get()) is not None and grant in fence.grants:
        grants = tuple(other for other in fence.grants if other is not grant)
        current_fence.set(Fence(grants) if grants else None)


def _running() -> object:
    """Return the current task, or else the current thread."""
    with suppress(RuntimeError):
        return asyncio.current_task() or current_thread()
    return current_thread()


def begin_hold(grant: Grant) -> None:
    """Fence the current task or thread with a grant of `acquire`, until `end_hold`."""
    grant.holder = ref(_running())
    add_grant(grant)


def end_hold(grant: Grant) -> None:
    """Undo `begin_hold`, from any task, even if the lock is lost.

    That frees the caller and the holder. The tasks that they have started meanwhile stay fenced.
    """
    if grant.holder is None:
        return
    grant.is_given_up = True
    remove_grant(grant)
    holder = grant.holder()
    if isinstance(holder, asyncio.Task) and holder is not _running() and not holder.done():
        loop, context = holder.get_loop(), holder.get_context()
        soon = loop.call_soon if loop is asyncio.get_running_loop() else loop.call_soon_threadsafe
        with suppress(RuntimeError):  # that loop is closed
            soon(drop_given_up, cast(object, holder), context=context)


def drop_given_up(holder: object = None) -> None:
    """Remove the grants that `holder`, or else the caller, has acquired and another has released.

    A write in flight keeps its fence, and calls this function when it ends.
    """
    fence = current_fence.get()
    for grant in fence.grants if fence is not None and fence.pinned is None else ():
        if grant.is_given_up and grant.holder and grant.holder() is (holder or _running()):
            remove_grant(grant)


def drop_holds(closing: GroupIdentity | None = None) -> None:
    """Remove the grants of `acquire` from a task that goes on to do unrelated work.

    With `closing`, remove only those of the host or client that the task itself is stopping.
    """
    fence = current_fence.get()
    for grant in fence.grants if fence is not None else ():
        if grant.holder is not None and closing in (None, grant.cluster):
            remove_grant(grant)


def without_holds() -> AbstractContextManager[object]:
    """Run a block without the grants of `acquire`, because its write names a token itself."""
    fence = current_fence.get()
    grants = fence and tuple(grant for grant in fence.grants if grant.holder is None)
    return fenced_by(Fence(grants, fence.pinned) if fence and grants else None)


def adopt_holds(before: Fence | None, context: Context) -> None:
    """Repeat the `acquire` or `release` of a call that ran in a copy of the current context."""
    after = context.get(current_fence)
    if after is before:
        return
    old, new = (fence.grants if fence else () for fence in (before, after))
    for grant in old:
        if grant.holder is not None and grant not in new:
            remove_grant(grant)
    for grant in new:
        if grant.holder is not None and grant not in old:
            begin_hold(grant)


def batch_key(fence: Fence | None) -> object:
    """Return a value that is equal for the calls that one fenced command can carry."""
    return fence and (fence.grants, fence.pinned)


def refuse_if_lost(cluster: GroupIdentity) -> None:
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
            drop_given_up()


def write_in_flight() -> AbstractContextManager[object]:
    """Make a release wait for a block that writes after an `await`, and keep its writes fenced."""
    fence = current_fence.get()
    return _UNCHANGED if fence is None or fence.pinned is not None else _WriteInFlight(fence)


def unpinned() -> AbstractContextManager[object]:
    """Run a program's function outside `write_in_flight`, because it may start tasks."""
    fence = current_fence.get()
    return fenced_by(fence and Fence(fence.grants))


class _WriteInFlight:
    __slots__ = ("_fence", "_pinned", "_token")

    def __init__(self, fence: Fence) -> None:
        self._fence = fence

    def __enter__(self) -> None:
        self._pinned: tuple[Grant, ...] = ()
        for grant in self._fence.grants:
            grant.calls.append(None)
            if grant.state == "held" and not grant.is_borrowed:
                self._pinned += (grant,)
            else:
                grant.count_off(grant.calls)
        grants = tuple(grant for grant in self._fence.grants if grant.state != "released")
        self._token = current_fence.set(Fence(grants, self._pinned) if grants else None)

    def __exit__(self, *raised: object) -> None:
        for grant in self._pinned:
            grant.count_off(grant.calls)
        with suppress(ValueError):  # as in `_fenced_by`
            current_fence.reset(self._token)
            drop_given_up()


def unfenced[F: Callable[..., Awaitable[Any]]](method: F) -> F:
    """Run a method without its caller's fence, because its writes are the library's own."""

    @wraps(method)
    async def call(*args: Any, **options: Any) -> Any:
        with fenced_by(None):
            return await method(*args, **options)

    return cast(F, call)
