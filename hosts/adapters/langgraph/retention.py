"""Deletes old checkpoints, the chunks that only they used, and expired threads."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from quorate import exists, put
from quorate.hosts.adapters.langgraph.checkpoints import (
    RECORD,
    Group,
    chunk_key,
    chunk_names,
    expiry_keys,
    grouped,
)
from quorate.hosts.adapters.langgraph.keys import Keys, batches, digest

SWEEP_THREADS_MAX: Final = 100
Choose = Callable[[list[Group]], Iterable[Group]]
"""Selects the checkpoints to keep from the visible ones of a namespace, given newest first."""


def newest(keep: int, calls: int = 0) -> Choose:
    """Keep the newest checkpoints, and the final one of each of a subgraph's last `calls` calls.

    Time travel in the root graph restores a stateful subgraph from such a final checkpoint.
    """

    def choose(groups: list[Group]) -> list[Group]:
        finals: dict[str, Group] = {}
        for group in groups:
            if group.stored and (root := group.stored["root"]) and len(finals) < calls:
                finals.setdefault(root, group)
        return [*groups[:keep], *finals.values()]

    return choose


def _ancestors_needed(kept: Iterable[Group], groups: list[Group]) -> set[str]:
    """Return the IDs of the checkpoints from which the kept ones rebuild their delta channels."""
    records = {group.id: group.stored for group in groups if group.stored}
    visited: set[tuple[str, str]] = set()
    for group in kept:
        for channel in records[group.id]["replays"]:
            at = records[group.id]["parent"]
            while at is not None and at in records and (at, channel) not in visited:
                visited.add((at, channel))
                at = None if channel in records[at]["values"] else records[at]["parent"]
    return {at for at, _ in visited}


def _plan(groups: list[Group], choose: Choose) -> tuple[list[Group], list[Group]]:
    """Return the groups to delete and the checkpoints to hide."""
    namespaces: dict[str, list[Group]] = {}
    for group in reversed(groups):
        if group.id:
            namespaces.setdefault(group.prefix.split("/")[3], []).append(group)
    doomed: list[Group] = []
    hide: list[Group] = []
    dropped_roots: set[str] = set()
    oldest_root = ""
    for ns, members in sorted(namespaces.items()):  # the root namespace, "", comes first
        visible = [group for group in members if group.visible]
        kept = {group.id: group for group in choose(visible)}
        latest = visible[0].stored if visible else None
        # A namespace with a task ID belongs to one call of a subgraph, and ends with its caller.
        root = latest["root"] if latest and ":" in latest["ns"] else None
        if root and (root in dropped_roots or root < oldest_root):
            doomed += members
            continue
        needed, oldest = _ancestors_needed(kept.values(), members), min(kept, default="")
        if not ns:
            oldest_root = oldest
            dropped_roots = {group.id for group in members if group.stored} - kept.keys()
        for group in members:
            if group.id in kept or (group.stored is None and group.id > oldest):
                continue  # recent writes may still be waiting for their checkpoint
            if group.id not in needed:
                doomed.append(group)
            elif group.visible:
                hide.append(group)
    return doomed, hide


def _chunks_of(groups: Iterable[Group]) -> set[bytes]:
    records = (group.stored for group in groups if group.stored)
    return {name for stored in records for name in chunk_names(stored["values"].values())}


async def trim(keys: Keys, home: str, prefix: str, choose: Choose) -> None:
    """Delete the checkpoints under `prefix`, in the thread `home`, that `choose` does not keep."""
    groups = grouped([record async for record in keys.scan(prefix)])
    doomed, hide = _plan(groups, choose)
    hidden = [
        put(one.prefix + RECORD, {**one.stored, "hidden": True}) for one in hide if one.stored
    ]
    for batch in batches(hidden):
        if not await keys.write(batch, *(exists(one.key) for one in batch)):
            return  # another saver is deleting here

    # A note lists the chunks to check, so that a later trim can finish the work after a crash.
    notes = {row.key: row.value for group in groups if not group.id for row in group.rows}
    gone = {group.prefix for group in doomed}
    if freed := _chunks_of(doomed) - _chunks_of(one for one in groups if one.prefix not in gone):
        names = sorted(freed)
        note = (
            f"{prefix if prefix.count('/') == 4 else prefix + '/'} {digest(b''.join(names)).hex()}"
        )
        await keys.call("put", note, names)
        notes[note] = names
    rows = [row.key for group in doomed for row in group.rows]
    await keys.delete([*(group.prefix + RECORD for group in doomed if group.stored), *rows])
    if notes:
        # Read again, because a deleted checkpoint may have got a child since the first read.
        used = _chunks_of(grouped([record async for record in keys.scan(prefix)]))
        unused = {name for names in notes.values() for name in names} - used
        await keys.delete([*(chunk_key(home, name) for name in sorted(unused)), *notes])


async def has_expired(keys: Keys, home: str) -> bool:
    """Return whether a thread's TTL has passed, and delete the thread if so."""
    index, alive = expiry_keys(home)
    if list(await keys.call("get_many", [index, alive])) != [index]:
        return False
    # Newest checkpoints first and chunks last, so that what remains is whole if a writer returns.
    for prefix in (home + "c/", home):
        while page := await keys.page(prefix, reverse=True):
            if not await keys.delete([row.key for row in page], exists(index), ~exists(alive)):
                return await keys.call("get_record", alive) is None
    await keys.delete([index], ~exists(alive))
    return True


async def sweep(keys: Keys, after: str) -> tuple[int, str]:
    """Check one page of the threads that have a TTL, and delete those that have expired.

    Returns their number, and where to continue, which is "" after the last page.
    """
    page = await keys.page("x/", after=after, limit=SWEEP_THREADS_MAX)
    homes = {expiry_keys("t" + row.key[1:])[1]: "t" + row.key[1:] for row in page}
    alive = await keys.call("get_many", list(homes))
    expired = [await has_expired(keys, home) for key, home in homes.items() if key not in alive]
    return sum(expired), page.after or ""
