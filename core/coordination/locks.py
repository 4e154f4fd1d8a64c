"""Distributed locks and semaphores with fencing tokens.

A holder can stall and lose its lock. The cluster then refuses its writes and asks. A resource
outside the cluster must do the same, by rejecting a token lower than one it has seen.
"""

from typing import Final

from quorate.core.calls.caller import Resource, recorded
from quorate.core.coordination.claims import Claim
from quorate.core.coordination.holders import Holder
from quorate.core.coordination.kv import Level
from quorate.core.errors import UsageError
from quorate.core.machine import argument_checks, locks
from quorate.core.system.fence import begin_hold, end_hold

SLOTS_MAX: Final = 1000
"""Limited because the holders are also entries in the lock's queue."""


def slots_of_lock(shared: bool) -> int:
    """Return the maximum number of simultaneous holders."""
    return locks.ANY if shared else 1


def check_slots(slots: int) -> int:
    """Return `slots`, or raise `UsageError` if it is out of range."""
    argument_checks.integer("number of slots", slots, 1, SLOTS_MAX)
    return slots


class Lock(Claim):
    """A distributed lock, or one slot of a semaphore.

    Get one from `host.lock` or `host.semaphore`. Take it with `async with`, or with `acquire` and
    `release`. Entering the block raises the same errors as `acquire`. If the lock is lost inside
    the block, the block is cancelled and raises `LockLost`, and the cluster refuses its writes.

    Example:
        ```python
        async with host.lock("account"):
            await host.kv.put("balance", await host.kv.get("balance") + 10)
        ```
    """

    kind = "lock"

    @property
    def token(self) -> int:
        """The fencing token, or 0 while the lock is not held.

        The token grows with every grant of the lock. Simultaneous holders can have the same token.
        """
        return self._token

    @property
    def _resource(self) -> Resource:
        return Resource(self.name, is_own=False)

    async def __aenter__(self) -> Lock:
        await self._enter()
        return self

    async def acquire(self) -> int:
        """Take the lock without a block.

        The lock fences the task that awaits this call until `release`, and the tasks that it starts
        meanwhile. Once the lock is lost, their writes and messages raise `LockLost`. Nothing is
        cancelled, so detect the loss with `lost` or `wait_lost`.

        Returns:
            The fencing token.

        Raises:
            Timeout: The lock was not granted within its `timeout`. The caller has left the queue,
                or, if the outcome is `unknown`, leaves it as soon as the cluster answers.
            Held: The lock has `wait=False`, and another caller holds it.
            LeaseExpired: The lease ended while the caller was waiting.
            Unavailable: The cluster did not answer in time.
            UsageError: The caller is the body of a run.
            RuntimeError: This `Lock` object is already held or being acquired.
        """
        await self._hold()
        if self._lease is not None and not self.lost:
            self._claims.acquired[self] = self._lease
        assert self._grant is not None
        begin_hold(self._grant)
        return self._token

    async def release(self) -> None:
        """Release the lock, from any task, once the fenced writes in flight have ended.

        The calling task and the one that acquired the lock are no longer fenced by it, even if it
        was lost. If the cluster does not answer within 2 seconds, the release continues in the
        background.

        Raises:
            LockLost: The lock was lost since `acquire`.
            UsageError: This `Lock` object does not hold the lock.
        """
        self._group.own_loop.check()
        grant = self._grant
        if grant is None or not self._token:
            raise UsageError(
                f"lock {self.name!r} is not held through this object: call release() once, on "
                "the object whose acquire() took the lock"
            )
        end_hold(grant)
        release = self._give_up()
        if grant.state != "lost":
            await self._wait_released(release)
        if grant.why_lost:
            raise grant.error()

    @recorded
    async def holders(
        self, *, level: Level = "linearizable", timeout: float | None = None
    ) -> list[Holder]:
        """Read the lock's current holders.

        Args:
            level: `"linearizable"`, or `"local"` for this host's possibly stale copy.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The holders, in order of arrival.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return list((await self._holding(level, timeout)).values())
