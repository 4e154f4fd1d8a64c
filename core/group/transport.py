"""The interface through which keys, names, leases, locks and elections reach the group.

It never exposes the replicated state, so the same API classes work on a member, whose transport is
its `Group`, and on a client, whose transport is a connection to a member.
"""

import random
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from quorate.core.errors import UsageError
from quorate.core.group.idempotency import IdempotentProposer
from quorate.core.group.large_values import LargeValueTransfer
from quorate.core.group.loop_guard import LoopGuard
from quorate.core.group.submitter import Applied
from quorate.core.group.wait_queue import ClaimId, ClaimLease
from quorate.core.group.watch import Watch
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import ElectionRecord
from quorate.core.machine.watches import Space
from quorate.core.system.clock import Clock, Scheduler
from quorate.core.telemetry.error_logging import FailureLog, PersistentErrors

ID_BITS = 63
KEEPALIVE = "keepalive"
TIMEOUT_MAX_S = 24 * 3600.0


def check_timeout(timeout: float) -> float:
    """Return the timeout, or raise `UsageError` if it is not a number in the allowed range."""
    try:
        if 0 <= timeout <= TIMEOUT_MAX_S:
            return timeout
    except TypeError:
        pass
    raise UsageError(f"timeout must be 0 to {TIMEOUT_MAX_S:g} seconds, not {timeout!r:.60}")


class GroupTransport(Protocol):
    """The part of `Group` that clients also implement. See `Group` for the documentation."""

    clock: Clock
    scheduler: Scheduler
    rng: random.Random
    own_loop: LoopGuard
    error_log: PersistentErrors
    failures: FailureLog
    waiting_updates: dict[Any, Any]

    @property
    def once(self) -> IdempotentProposer: ...
    @property
    def large(self) -> LargeValueTransfer: ...
    @property
    def leader(self) -> str | None: ...
    @property
    def stopped(self) -> bool: ...
    @property
    def applied_index(self) -> int: ...
    @property
    def group_changes(self) -> int: ...

    def group_id(self) -> str: ...
    def new_id(self) -> int: ...
    def seconds(self, timeout: float | None) -> float: ...
    async def read_time_ms(self, timeout: float | None) -> int: ...
    async def ttl_start_ms(self, timeout: float | None) -> int: ...
    async def propose(
        self, command: Command, size_bytes: int, timeout: float | None
    ) -> Applied: ...
    def read[*Ts, T](
        self, level: str, timeout: float | None, query: Callable[[Machine, *Ts], T], *args: *Ts
    ) -> Awaitable[T]: ...
    def watch(
        self, space: Space, prefix: str, namespace: str | None, first: int | None
    ) -> Watch: ...
    async def renew(self, leader: str, leases: list[int], timeout_s: float) -> Any: ...
    async def wait_granted(self, place: ClaimId, lease: ClaimLease) -> int | None: ...
    async def wait_elected(
        self, name: str, seen: tuple[int, bytes] | None
    ) -> ElectionRecord | None: ...
