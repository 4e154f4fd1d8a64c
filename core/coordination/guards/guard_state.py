"""The per-process state that rate limits and circuit breakers have in common.

At most one task talks to the group for each guard, and only while there is work. The task belongs
to no caller, so cancelling a caller never interrupts a write.
"""

import asyncio
from abc import ABC, abstractmethod
from contextvars import Context
from typing import Any, Final

from quorate.core.coordination.guard_and_barrier_rows import Row, Rows
from quorate.core.coordination.guards.deadlines import Deadlines
from quorate.core.errors import QuorateError
from quorate.core.group.transport import GroupTransport

OPTIONS: Final = "options"
Options = dict[str, Any]


class GuardState(ABC):
    """The base class for one guard's options and background task in this process."""

    def __init__(self, transport: GroupTransport, name: str, rows: Rows) -> None:
        self.name = name
        self._transport = transport
        self._now = transport.clock.monotonic
        self._deadlines = Deadlines(transport)
        self.rows = rows
        self.task: asyncio.Task[None] | None = None
        self.over = False
        self._named: Options = {}
        self._unsent: Options = {}
        """Options that were set in this process and that the group may not have yet."""

    @property
    def idle(self) -> bool:
        """Whether this state can be discarded without losing anything."""
        return self.task is None or self.task.done()

    @property
    def has_options(self) -> bool:
        """Whether this process has passed options since the guard was last deleted here."""
        return bool(self._named)

    def name_options(self, options: Options) -> bool:
        """Record a handle's options, and return whether they are new in this process."""
        if options.items() <= self._named.items():
            return False
        self._named |= options
        self._unsent = self._unsent | options
        return True

    def resend_options(self) -> None:
        """Send the options again at the next use."""
        self._unsent = dict(self._named)

    async def delete(self, timeout: float | None) -> bool:
        """Delete the guard's rows and this process's options. Return whether it had rows."""
        named, unsent = self._named, self._unsent
        if not self._has_waiters:
            self._named, self._unsent = {}, {}  # first, so that the task does not write them again
        try:
            return await self.rows.delete_all(timeout)
        except BaseException:
            self._named, self._unsent = named | self._named, unsent | self._unsent
            raise

    @property
    def _has_waiters(self) -> bool:
        """Whether callers are waiting that still need this process's options."""
        return False

    def _options(self, found: dict[str, Row]) -> Options:
        # A guard that another process has deleted is created again with this one's options.
        kept: Options = found[OPTIONS].fields[0] if OPTIONS in found else self._named
        return kept | self._unsent

    async def _read(self, *, may_create: bool = True, lease: int = 0) -> dict[str, Row]:
        """Read the current rows, after writing any options that were set in this process.

        Without `may_create`, the caller writes the options of a guard that has no rows. With
        `lease`, the rows need only be as recent as the one that is attached to it.
        """
        found = await self.rows.read("local") if lease and not self._unsent else {}
        if OPTIONS in found and any(row.lease == lease for row in found.values()):
            return found
        while True:
            found = await self.rows.read()
            await self._deadlines.refresh()
            if not (found or may_create):
                return found
            row, wanted, unsent = found.get(OPTIONS), self._options(found), self._unsent
            if wanted == ({} if row is None else row.fields[0]):
                self._unsent = {}
                return found
            put, same = self.rows.put(OPTIONS, wanted), self.rows.same(OPTIONS, row)
            if await self.rows.write(put, given=[same]) and self._unsent is unsent:
                self._unsent = {}

    def _begin(self) -> None:
        if (self.task is None or self.task.done()) and not self.over:
            self.task = Context().run(
                self._transport.own_loop.create_task, self._run(), self.rows.what
            )

    def _record(self, error: QuorateError | None) -> None:
        """Record the outcome of an exchange with the group, so that a lasting error is reported."""
        self._transport.error_log.ended(f"the update of {self.rows.what}", error)

    @abstractmethod
    async def _run(self) -> None:
        """Talk to the group until no work is left."""

    @abstractmethod
    def wind_down(self) -> None:
        """Prepare for shutdown, so that only outstanding updates are still sent."""
