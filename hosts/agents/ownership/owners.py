"""Converts the `owner=` argument into the owner IDs that the Raft group stores.

An owner is an agent (a name, a proxy or the instance), a lease, a session or a task. An owner that
is known to have ended is rejected before anything changes. The Raft log decides any later race.
"""

import asyncio
from collections.abc import Iterable
from typing import Any, Final, cast

from quorate.consistency.guarantees.session import Session
from quorate.core.coordination.leases import Lease
from quorate.core.errors import LimitExceeded, OwnerDead, UsageError
from quorate.core.machine.agents.ownership import agent_owner, lease_owner
from quorate.core.machine.limits import AGENT_OWNERS_MAX
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model.hooks import AgentHooks
from quorate.hosts.agents.model.names import check_name, home_of
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.ownership.owner_leases import Owner, OwnerLeases

LEASE: Final = "lease:"


async def owners_of(owner: Any, leases: OwnerLeases, until: float) -> tuple[str, ...]:
    """Return the distinct owners as `agent:<name>` and `lease:<id>`.

    Raises `UsageError`, `LimitExceeded`, `OwnerDead`, `Unavailable`.
    """
    wanted = list(_each(owner))
    if len(wanted) > AGENT_OWNERS_MAX:
        raise LimitExceeded(
            f"{len(wanted)} owners were given; an agent can have at most {AGENT_OWNERS_MAX}"
        )
    names = [await _named(one, leases, until) for one in wanted]
    return tuple(dict.fromkeys(names))


def _each(owner: Any) -> Iterable[Any]:
    if owner is None:
        return ()
    if isinstance(owner, list | tuple | set | frozenset):
        return cast("Iterable[Any]", owner)
    return (owner,)


async def _named(owner: Any, leases: OwnerLeases, until: float) -> str:
    if isinstance(owner, Lease):
        if owner.lost:
            raise OwnerDead(f"lease {owner.id} is lost: {owner.lost}")
        return lease_owner(owner.id)
    if isinstance(owner, int) and not isinstance(owner, bool) and owner > 0:
        return lease_owner(owner)  # the ID of a lease that is renewed elsewhere
    if isinstance(owner, Session | asyncio.Task):
        holder = cast("Owner", owner)
        _refuse_turn_task(holder)
        return lease_owner((await leases.lease_of(holder, until)).id)
    return agent_owner(name_of(owner, "owner="))


def _refuse_turn_task(owner: Owner) -> None:
    turn = current_turn.get()
    if turn is not None and owner is asyncio.current_task():
        raise UsageError(
            f"owner=: this task runs the turns of agent {turn.activation.name!r} only while that "
            "agent is in memory: use owner=self"
        )


def name_of(agent: Any, what: str) -> str:
    """Return the name of an agent given as a name, a proxy or an instance. Raises `UsageError`."""
    one: Any = agent
    name: object = one.name if isinstance(agent, AgentProxy | AgentHooks) else agent
    if not isinstance(name, str):
        raise UsageError(
            f"{what} takes an agent (a proxy or its name), a lease, a session, a task, or several "
            f"of them, not {type(agent).__name__}"
        )
    if home_of(name) is not None:
        raise UsageError(
            f"{what}: {name!r} is an agent without a name, which cannot be an owner, linked or "
            "monitored"
        )
    return check_name(name)


def leases_in(owners: Iterable[str]) -> list[int]:
    """The leases among a record's owners."""
    return [int(owner[len(LEASE) :]) for owner in owners if owner.startswith(LEASE)]
