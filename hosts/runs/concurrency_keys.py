"""The rows that limit how many runs with the same key are open at once. No I/O.

A run with a key has a place from when it is due until it has ended. The place is either a slot or
a position in the key's queue. `concurrency_slots.py` turns positions into slots.

Invariants: a key's count equals its places that are slots, and changes only in the transaction that
changes them. A slot is freed only while its run has ended. A key without runs has no rows.
"""

from collections.abc import Iterable
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from quorate.core.errors import UsageError
from quorate.core.machine import commands
from quorate.core.machine.commands import Command
from quorate.core.values import codec
from quorate.hosts.agents.model.durable import check_key_limit
from quorate.hosts.runs.child_links import links_of
from quorate.hosts.runs.replay.tasks import digest
from quorate.hosts.runs.rows import (
    FOREVER_MS,
    RUNS,
    RunRow,
    open_run,
    stored_run,
    waking,
)
from quorate.hosts.user_code.value_validation import check_id

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine
    from quorate.hosts.agents.model.classes import Method

PLACES: Final = "quorate.runs.places"
"""`id` -> [key, its row in `QUEUED`, or "" for a slot]."""
QUEUED: Final = "quorate.runs.queued"
"""`key*position*tie*id` -> the run's limit."""
SLOTS: Final = "quorate.runs.slots"
"""`key` -> the number of slots in use."""
QUEUED_MS: Final = FOREVER_MS + 1
"""The time in the open row of a run that waits for a slot."""
KEY_BYTES_MAX: Final = 128
CHANGES_AT_ONCE: Final = 20
"""How many runs one transaction admits, and how many it removes."""


class KeyClaim(NamedTuple):
    """A row of `PLACES`."""

    key: str
    position: str
    """The key of its row in `QUEUED`; empty for a slot."""
    revision: int


def check_key(key: object, key_limit: object) -> tuple[str, int]:
    """Validate `key=` and `key_limit=`, and return "" and 0 for None. Raises `UsageError`."""
    if key is None and key_limit is not None:
        raise UsageError("key_limit= limits the runs with the same key, so it needs key=")
    return "" if key is None else check_id(key, "key=", KEY_BYTES_MAX), check_key_limit(key_limit)


def check_not_limited(method: Method | None, key_limit_runs: int = 0) -> None:
    """Refuse a start without a key, if the method or the proxy declares a limit for each key."""
    if key_limit_runs or (method and method.policy.key_limit_runs):
        raise UsageError(
            "the method declares key_limit=, so start its runs with runs.start(call, key=...). To "
            "execute one run of each agent at a time, declare exclusive=True instead"
        )


def agent_key(agent: str) -> str:
    """Return the key that the runs of an agent's exclusive methods share."""
    key = f"agent:{agent}"
    return key if len(key.encode()) <= KEY_BYTES_MAX else f"agent:{digest(agent):015x}"


def holder_awaits(machine: Machine, agent: str, id_: str) -> bool:
    """Return whether a run is an exclusive run of an agent, or such a run awaits it."""
    ancestry = [id_]
    while run := stored_run(machine, ancestry[-1]):
        if run.key == agent_key(agent) and not run.is_over:
            return all(
                any(link.child == child and link.awaited for _, link in links_of(machine, parent))
                for child, parent in pairwise(ancestry)
            )
        if run.parent is None or run.parent[0] in ancestry:
            break
        ancestry.append(run.parent[0])
    return False


def check_not_exclusive(method: Method | None, option: str) -> None:
    """Raise `UsageError` if the method needs its runs' key, which `option` would replace."""
    if method is not None and method.policy.exclusive:
        raise UsageError(f"{method.name!r} is exclusive, so it does not take {option}: remove it")


def place_of(machine: Machine, id_: str) -> KeyClaim | None:
    """Return the place of a run, if it has one."""
    record = machine.kv_get(id_, PLACES)
    if record is None:
        return None
    key, position = codec.loads(record.value)[:2]
    return KeyClaim(key, position, record.mod_revision)


def has_slot(machine: Machine, id_: str) -> bool:
    """Return whether a run with a key may execute."""
    place = place_of(machine, id_)
    return place is not None and not place.position


def has_runs(machine: Machine, key: str) -> bool:
    """Return whether a run has a slot of the key, or waits for one."""
    return bool(
        machine.kv_get(key, SLOTS) or machine.kv_range(prefix=f"{key}*", ns=QUEUED, limit=1)
    )


def same_place(id_: str, place: KeyClaim | None) -> Command:
    """Return the comparison that a run's place has not changed."""
    return commands.compare(id_, "mod", "=", place.revision if place else 0, ns=PLACES)


def _same_row(machine: Machine, key: str, ns: str) -> Command:
    record = machine.kv_get(key, ns)
    return commands.compare(key, "mod", "=", record.mod_revision if record else 0, ns=ns)


def joining(machine: Machine, id_: str, run: RunRow, tie: int) -> list[Command]:
    """Return the writes that put a run after all that this host knows in the queue of its key.

    Args:
        machine: This host's copy of the group's state.
        id_: The ID of the run.
        run: Its row.
        tie: Orders the runs that join at the same time.
    """
    last = machine.kv_range(prefix=f"{run.key}*", ns=QUEUED, limit=1, reverse=True)
    number = int(last[0].key.split("*")[1], 16) + 1 if last else 0
    position = f"{run.key}*{number:016x}*{tie:012x}*{id_}"
    return [
        commands.put(position, codec.dumps(run.key_limit_runs), ns=QUEUED),
        commands.put(id_, codec.dumps([run.key, position]), ns=PLACES),
    ]


def admission(machine: Machine, key: str, changed: Iterable[str]) -> Command | None:
    """Return the transaction that removes ended runs and fills the free slots, if there is one.

    Args:
        machine: This host's copy of the group's state. If it is stale, the transaction fails.
        key: The key.
        changed: At most `CHANGES_AT_ONCE` runs that may have ended.
    """
    slots = machine.kv_get(key, SLOTS)
    used: int = 0 if slots is None else codec.loads(slots.value)
    same = [_same_row(machine, key, SLOTS)]
    writes: list[Command] = []
    taken_out: set[str] = set()

    def take_out(id_: str, place: KeyClaim) -> None:
        taken_out.add(id_)
        same.extend([_same_row(machine, id_, RUNS), same_place(id_, place)])
        if place.position:
            writes.append(commands.delete(place.position, QUEUED))

    for id_ in changed:
        place = place_of(machine, id_)
        if place is not None and place.key == key and open_run(machine, id_) is None:
            take_out(id_, place)
            writes.append(commands.delete(id_, PLACES))
            used -= not place.position
    for row in machine.kv_range(prefix=f"{key}*", ns=QUEUED, limit=CHANGES_AT_ONCE):
        id_ = row.key.rpartition("*")[2]
        if id_ in taken_out:
            continue
        if used >= codec.loads(row.value):
            break
        place = place_of(machine, id_)
        assert place is not None, "a position and its place are written together"
        take_out(id_, place)
        if (run := open_run(machine, id_)) is None:
            writes.append(commands.delete(id_, PLACES))
        else:
            writes += [commands.put(id_, codec.dumps([key, ""]), ns=PLACES), waking(id_, run)]
            used += 1
    if not writes:
        return None
    count = commands.put(key, codec.dumps(used), ns=SLOTS) if used else commands.delete(key, SLOTS)
    return commands.txn(same, [*writes, count])
