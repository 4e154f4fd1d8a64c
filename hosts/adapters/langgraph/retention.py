"""Deletes old checkpoints, the chunks that only they used, and expired threads.

Invariants:
- A listed checkpoint keeps the ancestors of its delta channels, and the checkpoints from which time
  travel restores its subgraphs.
- A gap is marked before its checkpoints are deleted. LangGraph takes a missing checkpoint for an
  empty state, so a reader must tell a deleted one from one that never existed.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable
from itertools import groupby
from typing import Final

from quorate import exists, put
from quorate.hosts.adapters.langgraph.checkpoints import (
    GAP,
    RECORD,
    CheckpointRows,
    chunk_key,
    chunks_of,
    expiry_keys,
    read_groups,
    unmarked_gap_key,
)
from quorate.hosts.adapters.langgraph.kv_port import KvPort, batches, digest

SWEEP_THREADS_MAX: Final = 100
Choose = Callable[[list[CheckpointRows], set[str]], Iterable[CheckpointRows]]
"""Selects the checkpoints to keep from the visible ones of a namespace, given oldest first. It also
receives the result of `_replay_points`."""


def newest(keep: int, calls: int = 0) -> Choose:
    """Keep the newest checkpoints, and a subgraph's last one before each replay point.

    The root graph may store its checkpoint long after a call, so the subgraph's last `calls` calls
    count as replay points too.
    """

    def choose(groups: list[CheckpointRows], points: set[str]) -> list[CheckpointRows]:
        callers = [root for group in groups if group.stored and (root := group.stored["root"])]
        points = points.union(sorted(set(callers), reverse=True)[:calls]) if callers else set()
        ends = {bisect_left(groups, point, key=lambda group: group.id) for point in points}
        return [*groups[-keep:], *(groups[end - 1] for end in ends if end)]

    return choose


def _replay_points(roots: Iterable[CheckpointRows]) -> set[str]:
    """Return the IDs before which LangGraph looks for subgraphs when it goes back to these roots.

    For a fork or a manual update, it uses the parent's ID.
    """
    return {at for root in roots if root.visible for at in (root.id, root.visible["parent"]) if at}


def _ancestors_needed(kept: Iterable[CheckpointRows], groups: list[CheckpointRows]) -> set[str]:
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


def _plan(
    groups: list[CheckpointRows], choose: Choose, points: set[str]
) -> tuple[list[CheckpointRows], list[CheckpointRows], dict[str, CheckpointRows]]:
    """Return the groups to delete, those to hide, and the first of each gap by its mark's key."""
    doomed: list[CheckpointRows] = []
    hide: list[CheckpointRows] = []
    gaps: dict[str, CheckpointRows] = {}
    dropped_roots: set[str] = set()
    oldest_root = ""
    # The root namespace, "", has to come first.
    for ns, rest in groupby(sorted(groups, key=_namespace), _namespace):
        members = [group for group in rest if group.id]
        visible = [group for group in members if group.visible]
        chosen = {group.id: group for group in choose(visible, points)}
        latest = visible[-1].stored if visible else None
        # A namespace with a task ID belongs to one call of a subgraph, and ends with its caller.
        root = latest["root"] if latest and ":" in latest["ns"] else None
        if root and (root in dropped_roots or root < oldest_root):
            doomed += members
            continue
        needed = _ancestors_needed(chosen.values(), members)
        oldest = min(chosen, default="")
        if not ns:
            oldest_root = oldest
            points = _replay_points(chosen.values())
            dropped_roots = {group.id for group in members if group.stored} - chosen.keys()
        previous = None
        for group in members:
            if not (group.stored or group.starts_gap):
                if group.id < oldest:  # later writes may still be waiting for their checkpoint
                    doomed.append(group)
                continue
            if group.id not in chosen:
                (hide if group.id in needed else doomed).append(group)
                if previous is None or previous in chosen:
                    key = unmarked_gap_key(group) if previous is None else None
                    gaps[key or group.prefix + GAP] = group
            previous = group.id
    return doomed[::-1], hide, gaps


def _namespace(group: CheckpointRows) -> str:
    return group.prefix.split("/")[3]


async def trim(keys: KvPort, home: str, prefix: str, choose: Choose, *, undo: bool = False) -> None:
    """Delete the checkpoints under `prefix`, in the thread `home`, that `choose` does not keep.

    With `undo` they leave no gap, so that the thread reads as if they had never been written.
    """
    groups = await read_groups(keys, prefix)
    is_subgraph = prefix != home + "c/"
    points = _replay_points(await read_groups(keys, home + "c//") if is_subgraph else ())
    doomed, hide, gaps = _plan(groups, choose, points)
    marks = [(put(key, []), group) for key, group in gaps.items() if not (undo or group.starts_gap)]
    for group in hide:
        if group.visible:
            marks.append((put(group.prefix + RECORD, {**group.visible, "hidden": True}), group))
    guards = {mark.key: exists(group.prefix + RECORD) for mark, group in marks}
    for batch in batches(mark for mark, _ in marks):
        if not await keys.write(batch, *(guards[mark.key] for mark in batch)):
            return  # another saver is deleting here

    # A note lists the chunks to check, so that a later trim can finish the work after a crash.
    notes = {row.key: row.value for group in groups if not group.id for row in group.rows}
    gone = {group.prefix for group in doomed}
    if freed := chunks_of(doomed) - chunks_of(one for one in groups if one.prefix not in gone):
        names = sorted(freed)
        note = f"{prefix if is_subgraph else prefix + '/'} {digest(b''.join(names)).hex()}"
        await keys.call("put", note, names)
        notes[note] = names
    rows = [row.key for group in doomed for row in group.rows if row.key not in gaps]
    if undo:  # it writes no marks, so the existing ones must stay
        rows = [key for key in rows if not key.endswith(GAP)]
    await keys.delete([*(group.prefix + RECORD for group in doomed if group.stored), *rows])
    if notes:
        # Read again, because a deleted checkpoint may have got a child since the first read.
        used = chunks_of(await read_groups(keys, prefix))
        unused = {name for names in notes.values() for name in names} - used
        await keys.delete([*(chunk_key(home, name) for name in sorted(unused)), *notes])


async def has_expired(keys: KvPort, home: str) -> bool:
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


async def sweep(keys: KvPort, after: str) -> tuple[int, str]:
    """Check one page of the threads that have a TTL, and delete those that have expired.

    Returns their number, and where to continue, which is "" after the last page.
    """
    page = await keys.page("x/", after=after, limit=SWEEP_THREADS_MAX)
    homes = {expiry_keys("t" + row.key[1:])[1]: "t" + row.key[1:] for row in page}
    alive = await keys.call("get_many", list(homes))
    expired = [await has_expired(keys, home) for key, home in homes.items() if key not in alive]
    return sum(expired), page.after or ""
