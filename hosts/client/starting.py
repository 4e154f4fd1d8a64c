"""How a client wants an agent started, in the words that a member takes.

The law of this file: a class travels as its kind, never as code. Tasks and sessions that own agents
have leases of the client, so what they own outlives any member and ends with the client.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from quorate.core.errors import OwnerDead, UsageError
from quorate.hosts.agents.api.agents import NO_LEASE, Start
from quorate.hosts.agents.ownership.owner_leases import OwnerLeases
from quorate.hosts.agents.ownership.owners import LEASE, owners_of

Words = tuple[str, dict[str, Any]]
"""(kind, the options of `Agents.start`)"""


class Starting:
    """It stands where a host's proxy has its `Starts`."""

    def __init__(self, kind: str, start: Mapping[str, Any], leases: OwnerLeases) -> None:
        if unknown := start.keys() - Start.__annotations__:
            raise UsageError(f"starting an agent takes no option {min(unknown)!r}")
        self._kind = kind
        self._start = dict(start)
        self._owner = self._start.pop("owner", None)
        self._leases = leases
        self._in_order = asyncio.Lock()

    def at_once(self) -> Words | None:
        """None: its owners have to be looked at first."""
        return (self._kind, self._start) if self._owner is None else None

    async def words(self, until: float) -> Words:
        """Raises `OwnerDead`, `UsageError`, `Unavailable`."""
        owners = [
            int(one.removeprefix(LEASE)) if one.startswith(LEASE) else one.partition(":")[2]
            for one in await owners_of(self._owner, self._leases, until)
        ]
        return self._kind, {**self._start, "owner": owners}

    async def __call__(self, until: float) -> Words:
        """For a message: an owner that has ended counts only if the agent has to be started."""
        async with self._in_order:
            try:
                return await self.words(until)
            except OwnerDead:
                return self._kind, {**self._start, "owner": NO_LEASE}
