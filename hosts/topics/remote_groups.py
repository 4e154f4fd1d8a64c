"""Runs the rounds of a consumer group for a process that is not a host: a client or an HTTP worker.

The process sends its whole state with each request, and its claims are under its own lease. The
host keeps nothing between requests, so any host can serve the next one.

Invariants:
- Waiting claims nothing, so a dead connection costs no attempt.
- A claim that the process does not list as held is handed back without counting.
- After a round with an unknown outcome, the process increases its generation. A round of an earlier
  generation can then no longer claim or release a message.
"""

import asyncio
import math
from collections.abc import Generator
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple, TypedDict

from quorate.core.calls.retry import Retry
from quorate.core.calls.retry_policy import is_retried, retry_after_s
from quorate.core.errors import BreakerOpen, Compacted, Fenced, LeaseExpired, QuorateError
from quorate.core.group.signals import Signal
from quorate.core.machine.commands import Command
from quorate.hosts.topics import attempts, rows
from quorate.hosts.topics.attempts import Claim, FailedAttempt
from quorate.hosts.topics.consumer_groups import GroupConsumer, GroupContext, Round
from quorate.hosts.topics.consumers import Process
from quorate.hosts.topics.group_index import GroupIndex
from quorate.hosts.topics.rows import Row
from quorate.hosts.workers.crash_gate import TIMER_SLACK_S, CrashGate

ROUND_MESSAGES: Final = 12
"""The most messages in a request or answer, except for small prefetched ones. They fit a frame."""

Policy = tuple[int, float, float]
"""The `tries`, `delay` and `delay_max` of a `Retry`."""
Failed = tuple[int, str, Policy, float | None, bytes]
"""(position, why, policy, the wait if the attempt does not count, the message or b"" if unknown)"""
Answer = tuple[list[tuple[int, bytes | None]], tuple[int, int] | None]
"""The claimed messages by position, and the position and attempts of a suspect among them."""


class ConsumerGroupId(NamedTuple):
    """Identifies a consumer group."""

    topic: str
    group: str
    pattern: str


class State(TypedDict, total=False):
    """The `Consumers` of another process. Ages are in seconds."""

    lease: int
    generation: int
    revision: int
    """The newest revision that the process has seen."""
    first: int | None
    asking: int
    prefetch: int
    policy: Policy
    held: list[tuple[int, float]]
    """(position, age)"""
    suspects: dict[str, tuple[int, float]]
    """Group -> (position, age)"""
    may_isolate: bool
    finished: list[int]
    failed: list[Failed]
    traces: dict[int, str]
    """The tracebacks of `failed`, by position."""


def policy_of(retry: Retry) -> Policy:
    return retry.tries, retry.delay, retry.delay_max


def _retry_of(policy: Policy) -> Retry:
    tries, delay, delay_max = policy
    return Retry(tries, delay=delay, delay_max=delay_max)


def failed_of(position: int, failure: FailedAttempt) -> Failed:
    """Reduce a failure to plain values. Only the process that raised the error has its class."""
    error = failure.error
    retry = failure.retry
    wait_s = None
    if error is not None:
        wait_s = retry_after_s(error)
        retry = retry if is_retried(error, retry.on) else Retry(1)
    return position, failure.why, policy_of(retry), wait_s, failure.row.encode()


class _RemoteMember:
    """Stands for a member of the other process that waits for a message."""

    is_busy = False

    def __init__(self, retry: Retry, taken: list[tuple[int, bytes | None]]) -> None:
        self.retry = retry
        self._taken = taken
        self.notification = Signal(asyncio.Future)

    def take(self, position: int, given: Row | Compacted) -> None:
        self._taken.append((position, given.encode() if isinstance(given, Row) else None))

    def refuse(self, error: QuorateError) -> None:
        raise error  # it ends the request

    def interrupt(self) -> None: ...


class DelegatedConsumer(GroupConsumer):
    """Another process's part in a consumer group, for the duration of one request."""

    def __init__(
        self, host: GroupContext, which: ConsumerGroupId, state: State, passed: int
    ) -> None:
        process = Process(host.background.group, host.process.loop, CrashGate())
        super().__init__(host._replace(process=process), *which)
        now = self._now()
        self._state = state
        self._passed = passed
        self._lease = state.get("lease", 0)
        self.first = state.get("first")
        self._generation = state.get("generation", 0)
        self._generation_key = rows.key_of(rows.GENERATION, self._id, f"{self._lease:x}")
        self._taken: list[tuple[int, bytes | None]] = []
        self._suspect: tuple[int, int] | None = None
        self._is_dry_run = self._has_work = False
        self._check_at = math.inf
        self._changed = asyncio.Event()
        retry = _retry_of(state.get("policy", policy_of(attempts.RETRY)))
        count = min(state.get("asking", 0), ROUND_MESSAGES)
        self.asking = {_RemoteMember(retry, self._taken): None for _ in range(count)}
        self.prefetch_count = state.get("prefetch", 0)
        self.held = {position: now - age for position, age in state.get("held", ())}
        self.finished = dict.fromkeys(state.get("finished", ()))
        for id_, (position, age) in state.get("suspects", {}).items():
            process.start_suspect(id_, position, 0, age)

    def check_soon(self) -> None:
        self._is_settled = False
        self._changed.set()

    def check_within(self, seconds: float) -> None:
        self._check_at = min(self._check_at, self._now() + seconds + TIMER_SLACK_S)

    @property
    def _is_taking(self) -> bool:
        # A stall of this host does not end the other process's lease.
        return not self._group.is_paused

    @property
    def _uses_line(self) -> bool:
        # An HTTP worker has no generation, and a new lease for each message.
        return "generation" in self._state and super()._uses_line

    def _begin_batch(self) -> None:
        self._taken += [(position, row and row.encode()) for position, row in self._prefetched]

    def _plan_releases(self, index: GroupIndex, plan: Round) -> None:
        if not self._prefetched:  # the other process ends the batch
            super()._plan_releases(index, plan)

    def close(self) -> int:
        """Return the position up to which no message is still to be handed out."""
        self._stop_waiting()
        return self._passed

    async def wait(self, seconds: float) -> bool:
        """Return True as soon as a round would write something, or False after `seconds`."""
        self._is_dry_run, until = True, self._now() + seconds
        while True:
            self._check_at = math.inf
            await self._settle()
            if self._has_work or self._now() >= until:
                return self._has_work
            while self._is_settled and (left_s := min(until, self._check_at) - self._now()) > 0:
                self._changed.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(left_s):
                        await self._changed.wait()

    async def run(self, timeout_s: float) -> Answer:
        """Commit the reports, and claim what is available for the members that wait."""
        is_behind = self._machine.revision < self._state.get("revision", 0)
        if is_behind or (self.asking and self._machine.lease(self._lease) is None):
            await self._group.read_point("linearizable", timeout_s)
        if self.asking and self._machine.lease(self._lease) is None:
            raise LeaseExpired(f"the lease of a member of group {self._name!r} has ended")
        while self._lease and (stored := self._stored_generation()) < self._generation:
            put = rows.put(self._generation_key, self._generation, self._lease)
            await self.background.write([rows.still(self._generation_key, stored or None)], [put])
        for failed in self._state.get("failed", ()):
            await self._add_failure(failed)
        await self._settle()
        has_suspect = self._suspect is not None and self._suspect[0] in self.held
        return self._taken, self._suspect if has_suspect else None

    async def _add_failure(self, failed: Failed) -> None:
        position, why, policy, wait_s, data = failed
        log = await self._host.logs.of(self._topic)
        claim = rows.get(self._machine, self._claim_key(position))
        if claim is None or attempts.read_claim(claim).lease != self._lease:
            return
        if row := rows.decode_row(data) if data else self._message(log, position):
            cause = why if wait_s is None else BreakerOpen(why, retry_after=wait_s)
            trace = self._state.get("traces", {}).get(position, "")
            self.failed[position] = FailedAttempt(cause, _retry_of(policy), row, trace)

    async def _settle(self) -> None:
        await self._consume()
        while not self._is_settled and not self._has_work:
            await asyncio.sleep(0)
            await self._consume()

    def _stored_generation(self) -> int:
        stored = rows.get(self._machine, self._generation_key, 0)
        if stored > self._generation:
            raise Fenced(f"a later request of this member of group {self._name!r} has arrived")
        return stored

    async def _find_lease(self) -> int:
        return self._lease

    def _isolate(self, claim: Claim, plan: Round) -> bool:
        if not (self._state.get("may_isolate", True) and super()._isolate(claim, plan)):
            return False
        self._suspect = claim.position, claim.attempts
        return True

    async def _commit(self, plan: Round, ends: list[Command]) -> bool:
        if self._is_dry_run:
            self._has_work = True
            plan.dead.clear()
            return False
        plan.compares.append(rows.still(self._generation_key, self._stored_generation() or None))
        return await super()._commit(plan, ends)


class RemoteGroupRequests:
    """The requests of other processes that are open on this host."""

    def __init__(self) -> None:
        self.open: dict[tuple[str, str], dict[DelegatedConsumer, None]] = {}
        self._passed: dict[tuple[str, str], int] = {}
        """Saves each request from scanning the messages that match no pattern again."""

    @contextmanager
    def share(
        self, host: GroupContext, which: ConsumerGroupId, state: State
    ) -> Generator[DelegatedConsumer]:
        key = (which.topic, rows.id_of(which.group, which.pattern))
        share = DelegatedConsumer(host, which, state, self._passed.get(key, 0))
        self.open.setdefault(key, {})[share] = None
        try:
            yield share
        finally:
            if (passed := share.close()) > self._passed.get(key, 0):
                self._passed[key] = passed
            del self.open[key][share]
            if not self.open[key]:
                del self.open[key]

    def forget(self, key: tuple[str, str]) -> None:
        self._passed.pop(key, None)

    def on_snapshot_installed(self) -> None:
        self._passed.clear()
        for shares in self.open.values():
            for share in shares:
                share.on_forgotten()
