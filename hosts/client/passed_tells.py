"""Follows the plain tells that a stopping host has left on other hosts.

`hosts/agents/messaging/orphaned_tells.py` is the other side.
"""

import asyncio
from collections.abc import Callable
from itertools import batched
from typing import Final

from quorate.core.errors import QuorateError, Unavailable
from quorate.hosts.agents.model.envelope import IDS_MAX
from quorate.hosts.agents.model.message import TELL_KEPT_S
from quorate.hosts.client.connection import ClusterLink
from quorate.hosts.client.frames import PassedTell

CALL_S: Final = 15.0
PAUSE_S: Final = 0.2
MISSING_S: Final = TELL_KEPT_S
"""How long no host may confirm a tell before it is given up. It may be on its way, or cut off."""

OnEnd = Callable[[str], object]
"""Gets "" when the tell has ended, or else why it is lost."""


class PassedTells:
    """The tells of one client that no host keeps any more."""

    def __init__(self, link: ClusterLink) -> None:
        self._link = link
        self._new: dict[str, dict[int, OnEnd]] = {}

    def follow(self, tell: PassedTell, on_end: OnEnd) -> None:
        """Call `on_end` once, unless the client is closed first."""
        if not self._new:
            self._link.loop.call_soon(self._start)
        self._new.setdefault(tell.origin, {})[tell.number] = on_end

    def _start(self) -> None:
        for origin, tells in self._new.items():
            for some in batched(tells.items(), IDS_MAX, strict=False):
                if not self._link.closed:
                    self._link.spawn(self._follow(origin, dict(some)))
        self._new.clear()

    async def _follow(self, origin: str, tells: dict[int, OnEnd]) -> None:
        link = self._link
        missing_since: dict[int, float] = {}
        while tells and not link.closed:
            why = f"no host has a record of it since host {origin!r} stopped"
            missing_max_s = MISSING_S
            ended: list[int] = []
            found: list[int] = []
            try:
                ended, found = await link.read("agents.tell_status", CALL_S, origin, list(tells))
            except QuorateError as error:
                why = f"its status could not be read since host {origin!r} stopped: {error}"
                missing_max_s = MISSING_S if isinstance(error, Unavailable) else 0
            now = link.loop.time()
            for number in tells.keys() & ended:
                tells.pop(number)("")
            unfinished = set(found)
            missing_since = {
                number: missing_since.get(number, now)
                for number in tells
                if number not in unfinished
            }
            for number, since in missing_since.items():
                if now - since >= missing_max_s:
                    tells.pop(number)(why)
            if tells and not (ended or unfinished):
                await asyncio.sleep(PAUSE_S)
