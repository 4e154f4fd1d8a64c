"""Encodes a client's options for starting an agent in the form that a host accepts.

A class is sent as its kind, never as code. Tasks and sessions that own agents use the client's
leases, so their agents survive the loss of a host and stop with the client.
"""

import asyncio
from collections.abc import Mapping
from typing import Any

from quorate.core.errors import OwnerDead, UsageError
from quorate.hosts.agents.ownership.owner_leases import OwnerLeases
from quorate.hosts.agents.ownership.owners import LEASE, owners_of
from quorate.hosts.api.agent_service import NO_LEASE
from quorate.hosts.api.agents import Start

Words = tuple[str, dict[str, Any]]
"""(kind, the options of `Agents.start`)"""


class StartOptions:
    """The client's counterpart of the `Starts` in a host's proxy."""

    def __init__(self, kind: str, start: Mapping[str, Any], leases: OwnerLeases) -> None:
        if unknown := start.keys() - Start.__annotations__:
            raise UsageError(f"starting an agent takes no option {min(unknown)!r}")
        self._kind = kind
        self._start = dict(start)
        self._owner = self._start.pop("owner", None)
        self._leases = leases
        self._in_order = asyncio.Lock()

    def at_once(self) -> Words | None:
        """Return the encoded options, or None if the owners must be resolved first."""
        return (self._kind, self._start) if self._owner is None else None

    async def words(self, until: float) -> Words:
        """Resolve the owners and return the options.

        Raises `OwnerDead`, `UsageError`, `Unavailable`.
        """
        owners = [
            int(one.removeprefix(LEASE)) if one.startswith(LEASE) else one.partition(":")[2]
            for one in await owners_of(self._owner, self._leases, until)
        ]
        return self._kind, {**self._start, "owner": owners}

    async def __call__(self, until: float) -> Words:
        """Return the options for a message.

        A dead owner matters only if the agent must be started.
        """
        async with self._in_order:
            try:
                return await self.words(until)
            except OwnerDead:
                return self._kind, {**self._start, "owner": NO_LEASE}
