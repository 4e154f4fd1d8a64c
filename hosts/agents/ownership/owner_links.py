"""Ends a session's block when an agent that was started with `link=True` dies.

A link uses only `list` and `watch` of `agents`, which is the `Agents` of a host or of a client.
"""

from typing import Any

from quorate.consistency.guarantees.session import Session, scope_of
from quorate.core.errors import AgentLost, Compacted, QuorateError, UsageError


def check_link(link: bool, owner: object) -> None:
    """Raise `UsageError` if a link is requested and the owner has no block that it could end."""
    if link and not (isinstance(owner, Session) and scope_of(owner)):
        raise UsageError("link=True needs owner=session, inside the `with` block of that session")


def lose_agent(session: Session, name: str, why: str) -> None:
    """Cancel the session's block with `AgentLost`, unless the session is closed."""
    if (scope := scope_of(session)) is not None and not session.closed:
        scope.trip(lambda: AgentLost(f"agent {name!r} is lost: {why}"))


async def run_link(agents: Any, name: str, session: Session, owner: str, page: Any) -> None:
    """End the session's block when the agent dies, or when it can no longer be watched.

    `owner` is the session's owner ID, and `page` is a listing from after the agent's start.
    """
    why = "its owner's host or client stopped"  # if this task is cancelled
    try:
        while any(agent.name == name and owner in agent.owners for agent in page):
            try:
                async for event in agents.watch(name, after=page.cursor):
                    if event.key == name and event.kind == "stopped":
                        why = event.meta
                        return
            except Compacted:
                page = await agents.list(prefix=name, limit=1)
        why = "it died for an unknown reason"
    except QuorateError as error:
        why = f"it cannot be watched: {error}"
    finally:
        lose_agent(session, name, why)
