"""Ends a session's block when an agent that was started with `link=True` dies.

A link uses only `list` and `watch`, so it works in the same way on a host and on a client.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any, Final, Protocol

from quorate.consistency.store.session import Session
from quorate.core.errors import AgentLost, Compacted, QuorateError, Unavailable, UsageError
from quorate.core.group.leases import Lease
from quorate.core.group.watch import Watch
from quorate.core.machine.agent_owners import lease_owner

AGAIN_S: Final = 0.25


class AgentLookup(Protocol):
    """The part of `Agents` that a link uses."""

    def list(self, *, prefix: str, limit: int) -> Awaitable[Any]: ...
    def watch(self, prefix: str, *, after: int) -> Watch: ...


def check_link(link: bool, owner: object) -> None:
    """Raise `UsageError` if a link is requested and the owner has no block that it could end."""
    if link and not (isinstance(owner, Session) and owner.has_block):
        raise UsageError("link=True needs owner=session, inside the `with` block of that session")


class OwnerLink:
    """The link from one agent to the session that owns it through `lease`."""

    def __init__(self, agents: AgentLookup, name: str, session: Session, lease: Lease) -> None:
        self._agents = agents
        self._name = name
        self._session = session
        self._owner = lease_owner(lease.id)
        self.watching: asyncio.Future[None] = asyncio.Future()
        """Resolved once the reason of a death can no longer be missed."""
        # An owner that is cut off cannot hear of the death that its expired lease causes.
        lease.when_lost(lambda why: self._trip(f"its owner's lease ended: {why}"))

    async def run(self) -> None:
        """Wait for the agent's death, and end the block."""
        why = "its owner's host or client stopped"
        try:
            while True:
                with suppress(Compacted, Unavailable):  # the end of the lease bounds the retries
                    why = await self._wait_for_death()
                    return
                await asyncio.sleep(AGAIN_S)
        except QuorateError as error:
            why = f"it cannot be watched: {error}"
        finally:
            self._trip(why)

    async def _wait_for_death(self) -> str:
        name = self._name
        page = await self._agents.list(prefix=name, limit=1)
        if any(agent.name == name and self._owner in agent.owners for agent in page):
            if not self.watching.done():
                self.watching.set_result(None)
            async for event in self._agents.watch(name, after=page.cursor):
                if event.key == name and event.kind == "stopped":
                    return event.meta
        return "it died for an unknown reason"

    def _trip(self, why: str) -> None:
        self._session.interrupt(lambda: AgentLost(f"agent {self._name!r} is lost: {why}"))
