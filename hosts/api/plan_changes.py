"""Refuses a new plan of a pool or a supervisor that would lose state without permission."""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any, Final

from quorate.core.errors import AgentNotFound, StartFailed, UsageError
from quorate.core.values.typed.serialize import with_lists
from quorate.hosts.agents.model.classes import BUILT_IN
from quorate.hosts.agents.state.keys import NAMESPACE, Keys, scope_of
from quorate.hosts.api.agent import Agent
from quorate.hosts.api.start_plans import START_S, children_of

MOVE_KEYS: Final = "move_keys"
DISCARD_STATE: Final = "discard_state"
LOG_SEARCH_KEYS: Final = 100


async def check(
    keeper: Agent, old_plan: Mapping[str, Any], new_plan: Mapping[str, Any]
) -> tuple[list[str], list[str]]:
    """Check a change between two plans of the same type. Raises `UsageError`, `Unavailable`.

    Returns:
        The children to stop, and the nested pools and supervisors to redefine.
    """
    old_plan = with_lists(dict(old_plan))
    new_plan = with_lists(dict(new_plan))
    old = children_of(keeper.name, old_plan)
    new = children_of(keeper.name, new_plan)
    changed = [name for name in old if old[name] != new.get(name)]
    nested = [
        name
        for name in changed
        if name in new and _differ_in_plan(old[name], new[name]) and keeper.agents.look(name)
    ]
    ended = [name for name in changed if name not in nested]
    if "size" not in new_plan:
        if not new_plan.get(DISCARD_STATE):
            advice = "pass discard_state=True to the Supervisor to delete it"
            await _refuse_state(keeper, ended, f"the new definition drops or changes it; {advice}")
    elif old_plan["member"] != new_plan["member"]:
        await check_replace(keeper, old, "the class or the options of the members have changed")
    elif len(old) != len(new) and not new_plan.get(MOVE_KEYS):
        why = (
            f"a resize from {len(old)} to {len(new)} members moves keys to members that lack their "
            "state; pass move_keys=True to the Pool to accept that, and the remaining members keep "
            "their state"
        )
        await _refuse_state(keeper, old, why)
    for name in nested:
        child = keeper.agents.get(name).options(timeout=START_S)
        await child.redefine(new[name][1]["args"], is_check=True)
    return ended, nested


async def check_replace(keeper: Agent, children: Iterable[str], why: str) -> None:
    """Raise `UsageError` if a change that stops all children would delete state."""
    advice = f"to delete all its state, call agents.stop({keeper.name!r}) first"
    await _refuse_state(keeper, children, f"it would be deleted, because {why}; {advice}")


def _differ_in_plan(old: list[Any], new: list[Any]) -> bool:
    """Return whether both are pools or both supervisors, with the same start options."""
    return (
        old[0] == new[0] == BUILT_IN
        and {**old[1], "args": None} == {**new[1], "args": None}
        and ("size" in old[1]["args"]) == ("size" in new[1]["args"])
    )


async def _refuse_state(keeper: Agent, children: Iterable[str], why: str) -> None:
    if name := await _first_with_state(keeper, children):
        raise UsageError(f"{keeper.name!r} was not changed: agent {name!r} has state, and {why}")


async def _first_with_state(keeper: Agent, names: Iterable[str]) -> str:
    return next(filter(None, await asyncio.gather(*(_with_state(keeper, n) for n in names))), "")


async def _with_state(keeper: Agent, name: str) -> str:
    """Return the name of this agent, or of one in the tree below it, that has state, or ""."""
    group = keeper._activation.group  # pyright: ignore[reportPrivateUsage]
    await group.read_point("linearizable", START_S)
    record = group.machine.agent(name)
    if record is None or not record.begun:
        return ""
    try:
        if record.kind == BUILT_IN:
            children = await keeper.agents.get(name).options(timeout=START_S).children()
            return await _first_with_state(keeper, children)
        found = await keeper.agents.inspect(name, limit=1, timeout=START_S)
    except AgentNotFound:
        return ""
    except StartFailed:  # its state cannot be read, so it may have some
        return name
    if found["keys"] or found["more"] or found["statistics"]["local_bytes"] or record.reminders:
        return name
    for is_kept in (False, True):  # `inspect` does not list the keys of event logs
        prefix = Keys(name, scope_of(name, record.life, kept=is_kept)).prefix
        rows = group.machine.kv_range(prefix=prefix, ns=NAMESPACE, limit=LOG_SEARCH_KEYS)
        if any("\0" in row.key for row in rows):
            return name
    return ""
