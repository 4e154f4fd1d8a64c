"""The rate limit API: `await host.limit("api", 100, per=60).take()`.

Handles only validate their arguments. `local_quota.py` does the accounting.
"""

import asyncio
from collections.abc import Generator
from typing import Any, Final, Self

from quorate.core.calls.background_calls import wait_for_earlier_turns
from quorate.core.coordination.guard_and_barrier_rows import check_name, check_number
from quorate.core.coordination.guards.guard_state import Options
from quorate.core.coordination.guards.guards import Guards
from quorate.core.coordination.guards.ledger import PARTS
from quorate.core.coordination.guards.local_quota import LocalQuota, Slice
from quorate.core.errors import QuorateError, Timeout, UsageError

AMOUNTS_MAX: Final = 1e12
PER_MIN_S: Final = 0.1
PER_MAX_S: Final = 86_400.0


class Limit:
    """A rate limit shared by the whole cluster. Get one from `host.limit(name, amount, per=...)`.

    All callers together take at most `amount` in any window of `per` seconds.

    Example:
        ```python
        await host.limit("requests", 100, per=60).take()

        async with host.limit("tokens", 90_000, per=60).take(2000) as budget:
            budget.used = 1250  # returns the other 750
        ```
    """

    def __init__(self, guards: Guards, name: str, amount: float | None, per: float | None) -> None:
        self._guards = guards
        self.name = check_name("limit", name)
        self._options: Options = {}
        if amount is not None:
            self._options["amount"] = check_number("amount", amount, 1 / PARTS, AMOUNTS_MAX)
        if per is not None:
            self._options["per"] = check_number("per", per, PER_MIN_S, PER_MAX_S)

    def take(self, amount: float = 1, *, timeout: float | None = None, wait: bool = True) -> Budget:
        """Take an amount from the limit. The amount is taken when the result is awaited or entered.

        Args:
            amount: How much to take. If the call fails, nothing is taken.
            timeout: Seconds to wait. By default the call waits until enough is available, even
                while the cluster is unreachable.
            wait: If False, fail immediately when not enough is available.

        Returns:
            A `Budget`. Await it, or enter it with `async with` and set `used` to the actual amount.

        Raises:
            Overloaded: `wait` is False and not enough is available. See its `retry_after`.
            Timeout: Not enough became available within `timeout`. See its `retry_after`.
            LimitExceeded: `amount` is more than the whole limit.
            UsageError: `amount` is invalid, or no caller has set the limit's amount.
        """
        seconds = None if timeout is None and wait else self._guards.transport.seconds(timeout)
        return Budget(self, check_number("amount", amount, 0, AMOUNTS_MAX), seconds, wait)

    async def delete(self, *, timeout: float | None = None) -> bool:
        """Delete the limit's options and its recorded use.

        A process that has passed options for this name creates it again at its next use.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            Whether the cluster had stored anything for it.

        Raises:
            Unavailable: The cluster did not confirm the change. See the error's `outcome`.
        """
        return await self._guards.delete(self._guards.local_quota(self.name, {}), timeout)

    async def _take(self, size: int, seconds: float | None, wait: bool) -> tuple[LocalQuota, Slice]:
        local_quota = self._guards.local_quota(self.name, self._options)
        if (paid := local_quota.take_nowait(size)) is not None:
            return local_quota, paid
        try:
            async with asyncio.timeout(seconds):
                return local_quota, await local_quota.take(size, wait=wait)
        except TimeoutError as error:
            if isinstance(error, QuorateError):
                raise
            why = f" ({local_quota.last_error})" if local_quota.last_error else ""
            late = Timeout(
                f"limit {self.name!r}: {size / PARTS:.15g} was not free within {seconds:g} s{why}"
            )
            if local_quota.is_used_up(size):
                late.retry_after = local_quota.retry_after_s(size)
            raise late from None


def _size(amount: float) -> int:
    return round(amount * PARTS) or int(amount > 0)


class Budget:
    """An amount to take from a `Limit`. Await it, or enter it with `async with` to set `used`."""

    __slots__ = ("_begun", "_limit", "_paid", "_seconds", "_size", "_used", "_wait")

    def __init__(self, limit: Limit, amount: float, seconds: float | None, wait: bool) -> None:
        self._limit = limit
        self._used = amount
        self._size = _size(amount)
        self._seconds = seconds
        self._wait = wait
        self._begun = False

    @property
    def used(self) -> float:
        """The amount actually used, which defaults to the amount taken. Set it inside the block.

        When the block ends, an unused part is returned to the limit, and an excess is charged to
        it.
        """
        return self._used

    @used.setter
    def used(self, amount: float) -> None:
        self._used = check_number("used", amount, 0, AMOUNTS_MAX)

    async def _take(self) -> None:
        if self._begun:
            raise UsageError("this budget was taken already: call take() for another")
        self._begun = True
        await wait_for_earlier_turns()
        self._paid = await self._limit._take(self._size, self._seconds, self._wait)  # pyright: ignore[reportPrivateUsage]

    def __await__(self) -> Generator[Any]:
        return self._take().__await__()

    async def __aenter__(self) -> Self:
        await self._take()
        return self

    async def __aexit__(self, *error: object) -> None:
        local_quota, paid = self._paid
        local_quota.correct(paid, _size(self._used) - self._size)
