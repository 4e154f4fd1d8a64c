"""Refuses a new plan of a pool or a supervisor that would lose state without permission."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from itertools import batched
from typing import Any, Final

from quorate.core.errors import (
    AgentNotFound,
    NotCommitted,
    NotFound,
    QuorateError,
    StartFailed,
    UsageError,
)
from quorate.core.machine.agents.ownership import agent_owner
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import AgentRecord
from quorate.core.machine.write_batch import AGENT_MESSAGES, OPEN_RUNS
from quorate.core.values.typed.serialize import with_lists
from quorate.hosts.agents.model.classes import BUILT_IN
from quorate.hosts.agents.model.durable_message import precedes_stop, waits
from quorate.hosts.agents.state.keys import NAMESPACE, Keys, scope_of
from quorate.hosts.api.agent import Agent
from quorate.hosts.api.agent_service import AgentService
from quorate.hosts.api.start_plans import START_S, children_of
lazy from quorate.hosts.runs.rows import agent_and_id, open_run

MOVE_KEYS: Final = "move_keys"
DISCARD_STATE: Final = "discard_state"
SLICE_ROWS: Final = 50
INSPECTED_AGENTS_MAX: Final = 32
"""How many agents are inspected at a time."""
HOLD_S: Final = 15
"""How long a child runs no turn between its last check and its stop, if its keeper dies."""
RELEASE_S: Final = 5.0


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
        why = "the class or the options of the members have changed"
        await check_replace(keeper, old_plan, new_plan, why)
    else:
        await _check_resize(keeper, old_plan, new_plan)
    for name in nested:
        child = keeper.agents.get(name).options(timeout=START_S)
        await child.redefine(new[name][1]["args"], is_check=True)
    return ended, nested


async def check_replace(
    keeper: Agent, old_plan: Mapping[str, Any], new_plan: Mapping[str, Any], why: str
) -> None:
    """Raise `UsageError` if a change that stops all children would delete state or move keys."""
    advice = f"to delete all its state, call agents.stop({keeper.name!r}) first"
    children = children_of(keeper.name, old_plan)
    await _refuse_state(keeper, children, f"it would be deleted, because {why}; {advice}")
    if "size" in old_plan and "size" in new_plan:
        await _check_resize(keeper, old_plan, new_plan)


def may_lose_state(old_plan: Mapping[str, Any], new_plan: Mapping[str, Any]) -> bool:
    """Return whether a new plan permits deleting the state of the children that it ends."""
    if "size" not in new_plan:
        return bool(new_plan.get(DISCARD_STATE))
    has_same_member = with_lists(old_plan["member"]) == with_lists(new_plan["member"])
    return has_same_member and bool(new_plan.get(MOVE_KEYS))


async def stop_unless_used(keeper: Agent, children: list[str]) -> None:
    """Stop children that have passed their check, unless a direct call has given one state since.

    They stop in reverse order, and the others keep working meanwhile, because a child may call the
    earlier ones until its `on_stop` has ended. Raises `UsageError`, `Unavailable`.
    """
    for child in reversed(children):
        await _stop_unless_used(keeper, child)


async def _stop_unless_used(keeper: Agent, child: str) -> None:
    """After its last check, the child runs no turn under its epoch, which the stop compares."""
    service = _service(keeper)
    epochs: dict[str, int] = {}

    async def release(name: str) -> None:
        record = service.group.machine.agent(name)
        if record is not None and record.epoch == epochs[name] and record.status == "placed":
            with suppress(QuorateError):  # its host does so after `HOLD_S`
                await service.restart_in_place(name, record.epoch, "it is not stopped", RELEASE_S)

    try:
        why = "got it while the new definition was being applied"
        await _refuse_state(keeper, [child], why, held_epochs=epochs)
        machine = await _current_machine(keeper)
        for record in filter(None, map(machine.agent, _with_dependants(machine, [child]))):
            is_held = record.epoch == epochs.get(record.name)
            if record.begun and not is_held and record.name != keeper.name:
                raise NotCommitted(f"agent {record.name!r} has just started or moved: retry")
        if record := machine.agent(child):
            try:
                await service.stop(child, "replaced", 0, record.epoch, timeout=START_S)
            except NotFound as error:
                raise NotCommitted(f"agent {child!r} has just restarted: retry") from error
    finally:
        for names in batched(epochs, INSPECTED_AGENTS_MAX, strict=False):
            await asyncio.gather(*map(release, names))


async def _check_resize(
    keeper: Agent, old_plan: Mapping[str, Any], new_plan: Mapping[str, Any]
) -> None:
    if old_plan["size"] != new_plan["size"] and not new_plan.get(MOVE_KEYS):
        why = (
            f"a resize from {old_plan['size']} to {new_plan['size']} members moves keys to members "
            "that lack their state; pass move_keys=True to the Pool to accept that, and the "
            "remaining members keep their state"
        )
        await _refuse_state(keeper, children_of(keeper.name, old_plan), why, counts_kept=True)


def _differ_in_plan(old: list[Any], new: list[Any]) -> bool:
    """Return whether both are pools or both supervisors, with the same start options."""
    return (
        old[0] == new[0] == BUILT_IN
        and {**old[1], "args": None} == {**new[1], "args": None}
        and ("size" in old[1]["args"]) == ("size" in new[1]["args"])
    )


async def _refuse_state(
    keeper: Agent,
    children: Collection[str],
    why: str,
    *,
    counts_kept: bool = False,
    held_epochs: dict[str, int] | None = None,
) -> None:
    """Raise `UsageError` if a child, or an agent that would stop with it, has state or work.

    With `held_epochs`, each agent is held after its inspection, and its epoch is added there.
    """
    service = _service(keeper)

    async def inspect(record: AgentRecord) -> dict[str, Any]:
        name = record.name
        if held_epochs is None:
            return await service.inspect(START_S, name, 1)
        held_epochs[name] = record.epoch
        # A stop compares only the child's epoch, so the holds of its dependants end later.
        found = await service.inspect(START_S, name, 1, HOLD_S * (1 if name in children else 2))
        held_epochs[name] = found["epoch"]
        return found

    async def loss_of(name: str) -> str:
        record = service.group.machine.agent(name)
        if record is None or name == keeper.name:
            return ""
        if record.kind != BUILT_IN:
            return await _loss_of(keeper, record, inspect, counts_kept)
        if held_epochs is not None and record.begun:  # so that it starts no child
            with suppress(AgentNotFound, StartFailed):
                await inspect(record)
        return ""

    machine = await _current_machine(keeper)
    pending = _with_dependants(machine, children)
    checked: set[str] = set()
    while pending:
        for names in batched(pending, INSPECTED_AGENTS_MAX, strict=False):
            losses = await asyncio.gather(*map(loss_of, names), return_exceptions=True)
            for name, loss in zip(names, losses, strict=True):
                if isinstance(loss, BaseException):  # only now, when no hold is on its way
                    raise loss
                if loss:
                    raise UsageError(
                        f"{keeper.name!r} was not changed: agent {name!r} has {loss}, and {why}"
                    )
        checked.update(pending)
        # A turn that was running may have started another agent.
        pending = [name for name in _with_dependants(machine, checked) if name not in checked]


def _service(keeper: Agent) -> AgentService:
    return keeper.agents._service  # pyright: ignore[reportPrivateUsage]


async def _current_machine(keeper: Agent) -> Machine:
    return await _service(keeper).group.read_point("linearizable", START_S)


def _with_dependants(machine: Machine, names: Iterable[str]) -> list[str]:
    """Return these agents, and those that their stop would stop: see `AgentDeaths`."""
    stopped = sorted(names)
    dead = set(map(agent_owner, stopped))
    for name in stopped:
        if (record := machine.agent(name)) is None:
            continue
        others = machine.linked_to(name)
        for owned in filter(None, map(machine.agent, machine.owned_by(name))):
            heirs = record.owners if owned.orphan == "adopt" else ()
            if owned.orphan != "continue" and dead.issuperset(owned.owners + heirs):
                others.append(owned.name)
        for other in others:
            if agent_owner(other) not in dead:
                dead.add(agent_owner(other))
                stopped.append(other)
    return stopped


async def _loss_of(
    keeper: Agent,
    record: AgentRecord,
    inspect: Callable[[AgentRecord], Awaitable[dict[str, Any]]],
    counts_kept: bool,
) -> str:
    """Return what a stop of this agent would lose, or ""."""
    name = record.name
    known = _service(keeper).classes.get(record.kind)
    is_kept = known is not None and known.cls.keep_state
    has_state = False
    try:
        if record.begun:  # the turn of `inspect` follows the calls that were admitted
            found = await inspect(record)
            has_state = found["keys"] or found["more"] or found["statistics"]["local_bytes"]
            is_kept = is_kept or "keep_state" in found
    except AgentNotFound:
        return ""
    except StartFailed:  # its state cannot be read, so it may have some
        has_state = True
    machine = await _current_machine(keeper)
    prefix = Keys(name, scope_of(name, record.life, kept=is_kept)).prefix
    if (counts_kept or not is_kept) and (has_state or await _has_events(machine, prefix)):
        return "state"
    return await _unfinished_work(machine, name)


async def _has_events(machine: Machine, prefix: str) -> bool:
    """Return whether an agent has a strong event log, which `inspect` does not list."""
    for rows in batched(machine.kv_rows(prefix, NAMESPACE), SLICE_ROWS, strict=False):
        if any("\0" in row.key for row in rows):
            return True
        await asyncio.sleep(0)
    return False


async def _unfinished_work(machine: Machine, name: str) -> str:
    if machine.reminders(name):
        return "a reminder"
    for listed in batched(machine.kv_rows(f"{name}*", OPEN_RUNS), SLICE_ROWS, strict=False):
        # A run that has ended can still be listed.
        if any(open_run(machine, agent_and_id(row.key)[1]) for row in listed):
            return "an open run"
        await asyncio.sleep(0)
    messages = machine.kv_rows(f"{name}*", AGENT_MESSAGES)
    if any(waits(row.value) and not precedes_stop(machine, row.key) for row in messages):
        return "a pending message"
    return ""
