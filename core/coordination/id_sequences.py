"""Sequences of unique numbers, reserved in blocks to avoid a write for each number.

Numbers come only from a block whose increment was confirmed. A block leaves a gap if its
confirmation is lost or its handle is dropped. The body of a run records each number.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import partial
from typing import Final

from quorate.core.calls.caller import Resource, current_caller, take_over_read, unrecorded
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import argument_checks
from quorate.core.system.tasks import time_limit

BLOCK_NUMBERS_MAX: Final = 1_000_000_000


class Numbers:
    """A generator of numbers that are unique in the cluster. Get one from `KV.sequence`."""

    def __init__(
        self,
        way: GroupTransport,
        add: Callable[[int, float], Awaitable[int]],
        block: int,
        resource: Resource,
    ) -> None:
        argument_checks.integer("block", block, 1, BLOCK_NUMBERS_MAX)
        self._transport = way
        self._add = add
        self._block = block
        self._resource = resource
        self._creator = current_caller.get()
        self._given: int = 0
        self._last: int = 0
        self._fetched_in = way.group_changes
        self._fetching = asyncio.Lock()

    async def next(self, *, timeout: float | None = None) -> int:
        """Get the next number, reserving a new block if necessary. It is always safe to retry.

        Args:
            timeout: Seconds to wait for a new block. Defaults to the host's `timeout_s`.

        Returns:
            A positive integer, higher than all that this generator returned before.

        Raises:
            WrongType: The sequence's key does not hold an integer.
            Unavailable: The cluster did not answer in time.
        """
        self._transport.own_loop.check()
        if (caller := current_caller.get()) is None:
            return await self._next(timeout)
        if record := take_over_read(self, "next", partial(self._next, timeout)):
            number = await record
            if self._given < number <= self._last:  # the replay has got this block back too
                self._given = number
            return number
        # A generator that the body has made is new in each replay, so its blocks are recorded. One
        # that other code shares must never get a recorded block, whose numbers are in use.
        with nullcontext() if caller is self._creator else unrecorded():
            return await self._next(timeout)

    async def _next(self, timeout: float | None) -> int:
        if self._is_used_up():
            seconds = self._transport.seconds(timeout)
            async with (
                time_limit(seconds, "the sequence could not reserve numbers"),
                self._fetching,
            ):
                while self._is_used_up():
                    await self._fetch(seconds)
        self._given += 1
        return self._given

    def _is_used_up(self) -> bool:
        """Return whether a new block is needed. A restore may have freed the old one."""
        return self._given == self._last or self._fetched_in != self._transport.group_changes

    async def _fetch(self, seconds: float) -> None:
        group_changes = self._transport.group_changes
        last = await self._add(self._block, seconds)
        if self._fetched_in != self._transport.group_changes and last - self._block < self._last:
            last = await self._add(max(self._last - last, 0) + self._block, seconds)
        self._given, self._last, self._fetched_in = last - self._block, last, group_changes
