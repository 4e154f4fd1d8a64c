"""Runs the function of `Client.shards` or `Client.singleton` for the shards that a member holds.

Invariants:

- A function starts only after the cluster has granted its shard, and under that grant's fence.
- A shard is released only after its function has ended or has used up the grace period. Its grant
  is lost by then, so whatever the function has left running stays fenced.
"""

import asyncio
import sys
import threading
from collections.abc import Callable
from contextvars import copy_context
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.caller import check_claim
from quorate.core.calls.retry import Backoff, Retry, backoff_s, retry_of
from quorate.core.calls.retry_policy import retry_after_s
from quorate.core.coordination.claims import RELEASE_WAIT_S, Claims
from quorate.core.coordination.leases import Lease
from quorate.core.errors import (
    Compacted,
    LeaseExpired,
    NotCommitted,
    RemovedFromCluster,
    Stopped,
    Unavailable,
    UsageError,
)
from quorate.core.machine import commands, locks, results
from quorate.core.machine.claim_checks import encode_claim
from quorate.core.machine.shards import OTHER_COUNT, members_key
from quorate.core.system.fence import Grant, add_grant
from quorate.core.system.tasks import cancel_and_wait, end_tasks, resolve, start_task
from quorate.core.values import codec
from quorate.core.values.typed.type_hints import call_signature
from quorate.hosts.user_code.call_user_code import call_to_end
from quorate.hosts.workers.departure import CLEAN_UP_S

if TYPE_CHECKING:
    from quorate.hosts.queues.workers import Workers

ENDLESS: Final = Retry(sys.maxsize)
HEALTHY_S: Final = 10.0
"""A function that has run this long without an error starts its attempts from the first again."""
AGAIN_FIRST_S: Final = 0.05
AGAIN_MAX_S: Final = 1.0
OTHER_COUNT_TTLS: Final = 2
"""A member with another count is alive if its lease lasts this many TTLs under one leader."""
OPTIONAL_PARAMETERS: Final = ("token", "stop")


@dataclass(frozen=True, slots=True)
class _Plan:
    """The checked arguments of one call."""

    name: str
    count: int
    is_singleton: bool
    function: Callable[..., Any]
    parameters: list[str]
    """Those of `OPTIONAL_PARAMETERS` that the function has."""
    ttl_s: float
    retry: Retry

    @property
    def what(self) -> str:
        return f"{'singleton' if self.is_singleton else 'shards'} {self.name!r}"


async def run_shards(
    claims: Claims,
    workers: Workers,
    name: str,
    count: int | None,
    function: Callable[..., Any],
    ttl: float | None,
    retry: Retry | int | None,
) -> None:
    """Be a member of a group until cancelled. Without a `count`, the group is a singleton."""
    check_claim(f"{'singleton' if count is None else 'shards'} {name!r}")
    args = () if count is None else (0,)
    commands.validate(commands.shards_exchange(name, 1 if count is None else count, 1))
    try:
        signature = call_signature(function)
        parameters = [name for name in OPTIONAL_PARAMETERS if name in signature.parameters]
        signature.bind(*args, **dict.fromkeys(parameters))
    except TypeError as error:
        takes = "the shard's number" if args else "no positional argument"
        raise UsageError(
            f"the function of {name!r} must take {takes}, and may take `token` and `stop`: {error}"
        ) from None
    ttl_s = claims.leases.session_ttl_s if ttl is None else ttl
    plan = _Plan(
        name, count or 1, not args, function, parameters, ttl_s, retry_of(retry) or ENDLESS
    )
    await workers.run(lambda: _Member(plan, claims, workers), name, ())


@dataclass(eq=False, slots=True)
class _Shard:
    """One grant of a shard."""

    number: int
    token: int
    grant: Grant
    ending: asyncio.Event = field(default_factory=asyncio.Event)
    stop: threading.Event = field(default_factory=threading.Event)
    """Tells a function in a thread, which cannot be cancelled."""


class _Member:
    """A membership under one lease. After a loss, `Workers.run` starts another."""

    def __init__(self, plan: _Plan, claims: Claims, workers: Workers) -> None:
        self._plan = plan
        self._claims = claims
        self._workers = workers
        self._group = claims.group
        self._loop = asyncio.get_running_loop()
        self._context = copy_context()
        self._lease: Lease | None = None
        self._shards: dict[_Shard, asyncio.Task[None]] = {}
        self._ended: set[tuple[int, int]] = set()
        """The (shard, token) of the grants that the cluster has yet to release."""
        self._changed = asyncio.Event()
        self._leaving = asyncio.Event()
        self._interrupted: asyncio.Future[None] = self._loop.create_future()
        self._error: BaseException | None = None
        self._refused_by = 0, 0
        """The lease of the member with another count, and the term, at `_refused_since`."""
        self._refused_since = 0.0
        self.tasks = [workers.spawn(self._serve())]

    # --- what `Workers` uses ----------------------------------------------------------------------

    @property
    def grace_s(self) -> float:
        return self._workers.default_grace_s

    def stop(self, *, is_cancelled: bool = False) -> None:
        """Leave the group, and hand each shard over when its function has ended."""
        self._leaving.set()
        self._changed.set()
        for shard in self._shards:
            shard.ending.set()

    def interrupt(self) -> None:
        """Leave the group without waiting for the functions."""
        resolve(self._interrupted)
        self._on_lost("its host or client has stopped")

    # --- the membership ---------------------------------------------------------------------------

    def _on_lost(self, why: str) -> None:
        for shard in self._shards:
            shard.grant.lose(why)
        self.stop()

    def _fail(self, error: BaseException) -> None:
        self._error = self._error or error
        self.stop()

    async def _serve(self) -> None:
        following = start_task(self._loop, self._follow())
        try:
            await self._leaving.wait()
            await asyncio.gather(*self._shards.values())
        finally:
            self.interrupt()
            await cancel_and_wait([following])
        if self._lease is not None:
            await asyncio.wait([self._claims.leases.drop(self._lease)], timeout=RELEASE_WAIT_S)
        if self._error is not None:
            raise self._error

    async def _follow(self) -> None:
        """Exchange shards with the cluster after each change."""
        try:
            with self._group.error_log.retries(f"the membership in {self._plan.what}") as failed:
                backoff = Backoff(
                    AGAIN_FIRST_S,
                    max_s=AGAIN_MAX_S,
                    on=Unavailable,
                    unless=Stopped | RemovedFromCluster,
                    on_error=[failed],
                )
                while self._lease is None:
                    async with backoff:
                        self._lease = await self._claims.leases.grant(self._plan.ttl_s)
                self._lease.when_lost(self._on_lost)
                while True:
                    async with backoff:
                        await self._wait_for_change(*await self._exchange(self._lease))
        except LeaseExpired as error:
            self._on_lost(str(error))
        except Exception as error:
            if not isinstance(error, Stopped):  # nobody may be awaiting the call
                self._group.failures.write("shards", f"{self._plan.what} has ended here", error)
            self._fail(error)

    async def _exchange(self, lease: Lease) -> tuple[int, bool]:
        """Release the ended shards and take free ones.

        Returns the revision, and whether this member still has fewer than its quota.
        """
        plan = self._plan
        group = self._group
        self._changed.clear()
        # A new owner each time, so that a late write of an earlier grant does not pass its fence.
        chance = group.rng.randbytes(locks.CHANCE_BYTES)
        owner = locks.owner_of(chance, 1, group.clock.wall(), self._claims.name)
        released = sorted(self._ended)
        stays = not self._leaving.is_set()
        command = commands.shards_exchange(plan.name, plan.count, lease.id, owner, released, stays)
        _, term, answer = await group.propose(command, 256 + 16 * len(released), None)
        if answer == results.NOT_HOLDER:  # from a host of 0.5.0 at command version 11
            raise NotCommitted(
                "it starts once all hosts are upgraded, and the upgrade is finalized"
            )
        if results.failure_code(answer) == OTHER_COUNT:
            raise self._other_count(term, *answer[2])
        revision, quota, held = results.raise_for(answer, plan.what)
        self._ended.difference_update(released)
        if lease.lost:  # the process may have been paused since the answer
            raise LeaseExpired(lease.lost)
        known = self._ended | {(shard.number, shard.token) for shard in self._shards}
        for number, token, holder in held:
            if (number, token) not in known:
                self._start(lease, number, token, holder)
        active = [shard for shard in self._shards if not shard.ending.is_set()]
        for shard in active[quota:]:
            shard.ending.set()
        self._group.error_log.succeeded(f"the membership in {plan.what}")
        return revision, len(held) < quota

    def _other_count(self, term: int, count: bytes, lease: int, ttl_ms: int) -> Exception:
        """Return an error that is retried until the other member has proved to be alive."""
        plan, now = self._plan, self._group.clock.monotonic()
        if self._refused_by != (lease, term):  # a new leader starts all leases again
            self._refused_by, self._refused_since = (lease, term), now
        is_final = now - self._refused_since > OTHER_COUNT_TTLS * ttl_ms / 1000
        return (UsageError if is_final else NotCommitted)(
            f"{plan.what}: its members use a count of {codec.loads(count)}, not {plan.count}. "
            "To change the count, stop all members first"
        )

    async def _wait_for_change(self, revision: int, is_short: bool) -> None:
        """Wait until a function has ended, or the cluster may have something for this member."""
        members = members_key(self._plan.name)
        lease = self._lease and self._lease.id

        async def watch() -> None:
            changes = self._group.watch("election", members, None, revision + 1)
            try:
                while not any(
                    event.key == members
                    or event.lease == lease  # a late copy of a command has taken a shard
                    or (is_short and event.kind == "election.released")
                    for event in await changes.take_page()
                ):
                    pass
            finally:
                self._changed.set()

        watching = start_task(self._loop, watch())
        try:
            await self._changed.wait()
        finally:
            (outcome,) = await cancel_and_wait([watching])
        if isinstance(outcome, Exception) and not isinstance(outcome, Compacted):
            raise outcome

    # --- the functions ----------------------------------------------------------------------------

    def _start(self, lease: Lease, number: int, token: int, owner: bytes) -> None:
        if self._leaving.is_set():
            self._ended.add((number, token))
            self._changed.set()
            return
        plan = self._plan
        group = self._group
        claim = encode_claim("election", f"{members_key(plan.name)}{number}", lease.id, owner)
        what = plan.what if plan.is_singleton else f"shard {number} of {plan.name!r}"
        shard = _Shard(number, token, Grant(claim, what, group, lease, group.clock.monotonic))
        self._shards[shard] = start_task(self._loop, self._own(shard))

    async def _own(self, shard: _Shard) -> None:
        """Keep the function running until the shard must move, and then let it go."""
        running = start_task(self._loop, self._restart(shard), context=self._context.copy())
        try:
            await shard.ending.wait()
            shard.stop.set()
            running.cancel()
            await asyncio.wait(
                (running, self._interrupted),
                timeout=self.grace_s,
                return_when=asyncio.FIRST_COMPLETED,
            )
        finally:
            shard.stop.set()
            shard.grant.lose("it was handed over")
        if not running.done():
            await end_tasks([running], CLEAN_UP_S)
        del self._shards[shard]
        self._ended.add((shard.number, shard.token))
        self._changed.set()

    async def _restart(self, shard: _Shard) -> None:
        """Call the function until it returns, with the backoff of the retry policy."""
        plan = self._plan
        group = self._group
        grant = shard.grant
        now = group.clock.monotonic
        retry = plan.retry
        failures = 0
        healthy_at = 0.0

        def is_failing() -> bool:
            return now() < healthy_at and not grant.why_lost

        add_grant(grant)
        while (error := await self._call(shard)) and not grant.why_lost:
            if isinstance(error, Exception) or not shard.stop.is_set():
                group.failures.write("shards", f"{grant.what} failed", error)
            if shard.stop.is_set():
                return
            failures = failures if is_failing() else 0
            if (wait_s := retry_after_s(error)) is None:
                failures += 1
                if failures >= retry.tries or not _is_retried(error, retry):
                    self._fail(error)
                    return
                wait_s = backoff_s(failures, retry.delay, retry.delay_max, group.rng.random())
                group.error_log.failed(f"the function of {plan.what}", error, is_pending=is_failing)
            healthy_at = now() + wait_s + HEALTHY_S
            await asyncio.sleep(wait_s)

    async def _call(self, shard: _Shard) -> BaseException | None:
        """Return the function's error."""
        plan = self._plan
        given = {"token": shard.token, "stop": shard.stop}
        function = partial(plan.function, **{name: given[name] for name in plan.parameters})
        try:
            await call_to_end(function, *(() if plan.is_singleton else (shard.number,)))
        except (Exception, SystemExit, asyncio.CancelledError) as error:
            return error
        return None


def _is_retried(error: BaseException, retry: Retry) -> bool:
    """Unlike a job's, every error is: the next owner starts the function from the top anyway."""
    return retry.on is Exception or isinstance(error, retry.on)
