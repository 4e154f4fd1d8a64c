"""Sends requests about the membership to the leader."""

import asyncio
from collections.abc import Callable
from typing import Any, Final

from quorate.core.errors import MembershipRefused, NoLeader, QuorateError, Refused, Unavailable
from quorate.core.group.group import Group
from quorate.core.raft.members import Change
from quorate.core.system.tasks import loop_countdown

CHANGE: Final = "change_members"
RETRY_S: Final = 0.1


async def ask_leader(
    group: Group, method: str, args: list[Any], timeout_s: float, check: Callable[[], None]
) -> Any:
    """Send a request to the leader, and retry until the deadline while it is not applied.

    `check` runs before each attempt, and raises if the caller can no longer ask.

    Raises:
        MembershipRefused, NoLeader, OutcomeUnknown: The request did not succeed.
    """
    left = loop_countdown(timeout_s)
    error: QuorateError = NoLeader("no leader is known")
    while left():
        check()
        if group.leader is not None:
            try:
                return await group.requests.ask(group.leader, method, args, left())
            except Refused as refused:
                raise MembershipRefused(str(refused)) from refused
            except Unavailable as unavailable:
                if unavailable.outcome != "not_applied":
                    raise
                error = unavailable
        await asyncio.sleep(min(RETRY_S, left()))
    raise error


async def ask_change(
    group: Group, change: Change, timeout_s: float, check: Callable[[], None]
) -> None:
    """Ask the leader for a membership change, as `ask_leader` does."""
    row: list[Any] = [change.kind, change.id, change.address, change.role]
    if change.force:
        row.append(True)
    await ask_leader(group, CHANGE, row, timeout_s, check)
