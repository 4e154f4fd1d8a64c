"""Reports to a client which of its plain tells have ended, so that it can forget them.

If the connection is lost first, the client makes dead letters of the others. A host that stops
passes the tells that other hosts have to the client, which follows them itself.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from itertools import batched
from typing import Final

from quorate.hosts.agents.model.envelope import IDS_MAX
from quorate.hosts.agents.model.message import Message

PROGRESS_S: Final = 2.0
"""A host that sends its client away waits for the tells while one of them ends in this time."""
GRACE_RATIO: Final = 0.8
"""The share of the client's grace period for which it waits at most."""
POLL_S: Final = 0.1

Report = int | tuple[int, int]
"""See `frames.TOLD`."""


class TellReports:
    """The unfinished tells of one client's connection.

    `report` sends the body of a `TOLD` frame. `is_stopping` tells whether the host is stopping, and
    `is_elsewhere` whether another host has a tell.
    """

    def __init__(
        self,
        report: Callable[[list[Report]], object],
        is_stopping: Callable[[], bool],
        is_elsewhere: Callable[[Message], bool],
    ) -> None:
        self._report = report
        self._is_stopping = is_stopping
        self._is_elsewhere = is_elsewhere
        self._loop = asyncio.get_running_loop()
        self._unfinished: dict[int, Message] = {}
        self._unreported: list[Report] = []

    def follow(self, id_: int, tell: Message) -> bool:
        """Report the end of the tell that a call has sent, or return False if no report follows."""
        if tell.ended:
            return False
        self._unfinished[id_] = tell
        tell.on_end = partial(self._on_end, id_)
        return True

    def _on_end(self, id_: int, error: BaseException | None) -> None:
        if self._unfinished.pop(id_, None) is None:
            return
        if error is not None and self._is_stopping():
            return  # this host's dead letter is about to be lost, so the client must make one
        if not self._unreported:
            self._loop.call_soon(self._flush)
        self._unreported.append(id_)

    def _flush(self) -> None:
        for ids in batched(self._unreported, IDS_MAX, strict=False):
            self._report(list(ids))
        self._unreported.clear()

    async def wait(self, grace_s: float) -> None:
        """Wait for the tells while they make progress, and then `finish`."""
        until = self._loop.time() + GRACE_RATIO * grace_s
        while (count := len(self._unfinished)) and (left_s := until - self._loop.time()) > 0:
            await asyncio.sleep(min(PROGRESS_S, left_s))
            if len(self._unfinished) == count:
                break
        await self.finish()

    async def finish(self) -> None:
        """Wait until each tell has ended, or another host has it and the client can follow it.

        Nothing has failed, so those must not become dead letters when the connection is closed. The
        others would vanish with this host. Only the client can still make dead letters of them.
        """
        while True:
            for id_, tell in list(self._unfinished.items()):
                if self._is_elsewhere(tell):
                    del self._unfinished[id_]
                    self._unreported.append((id_, tell.id))
            self._flush()
            if not self._unfinished:
                return
            await asyncio.sleep(POLL_S)

    def close(self) -> None:
        """Report nothing more."""
        self._unfinished.clear()
