"""A short pause in which no turn is half committed, so that a backup can copy both planes.

While the pause holds, no strong commit starts. It is established once the commits in flight have
written both their parts. It expires by itself, in case its requester dies. Turns with only local
writes continue, because each is a single step.
"""

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorate.core.errors import Timeout
from quorate.core.system.clock import NO_TIMER, Timer
from quorate.core.system.tasks import resolve

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

HOLD_MAX_S: Final = 2.0


@dataclass(eq=False, repr=False, slots=True)
class BackupBarrier:
    """The gate for the strong commits of one host."""

    _context: AgentContext
    _inside: int = 0
    """The number of strong commits in flight."""
    _by: int = 0
    """The ID of the requester, or 0 if there is no pause."""
    _ended: asyncio.Future[None] | None = None
    _quiet: asyncio.Future[None] | None = None
    _timer: Timer = NO_TIMER

    async def enter(self, until: float) -> None:
        """Wait before a strong commit. Raises `Timeout` if the pause lasts beyond `until`."""
        clock = self._context.group.clock
        while (ended := self._ended) is not None:
            await asyncio.wait([ended], timeout=max(0.0, until - clock.monotonic()))
            if not ended.done():
                raise Timeout("the turn timed out while a backup was starting, and was rolled back")
        self._inside += 1

    def leave(self) -> None:
        """Mark the end of a strong commit, including its local part."""
        self._inside -= 1
        if not self._inside:
            resolve(self._quiet)

    async def hold(self, by: int, seconds: float) -> bool:
        """Block new strong commits for at most `seconds`, and wait for those in flight.

        Returns False if the pause expired first, or if another requester holds it.
        """
        if self._by:
            return False
        loop = self._context.loop
        self._by, self._ended = by, loop.create_future()
        self._timer = self._context.group.scheduler.call_later(
            min(seconds, HOLD_MAX_S), lambda: self.release(by)
        )
        if self._inside:
            self._quiet = loop.create_future()
            await asyncio.wait([self._quiet, self._ended], return_when=asyncio.FIRST_COMPLETED)
            self._quiet = None
        return self._by == by

    def release(self, by: int) -> bool:
        """End the pause, and return whether it had lasted until now."""
        if self._by != by:
            return False
        ended = self._ended
        self._by = 0
        self._ended = None
        self._timer.cancel()
        self._timer = NO_TIMER
        resolve(ended)
        return True
