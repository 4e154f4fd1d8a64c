"""Finds a weak write that is newer than its key's strong record, and makes it strong.

Invariant: adoption changes no key's value. It is a compare-and-set that keeps the weak write's
stamp, so it never replaces a strong write that it has not seen, and never hides a later weak write.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from quorate.consistency.replica.states import GROUP, RegisterEntry, RegisterState, Vector, joined
from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.owner_choice import first_answer
from quorate.consistency.store.rpc import NO_PAST, StoreRpc
from quorate.consistency.store.tokens import Past
from quorate.consistency.store.visible_state import NOTHING, REGISTER, View, view_of
from quorate.core.errors import CompareFailed, StaleReplica, Unavailable

OWNER_WAIT_S: Final = 0.5
OWNER_WAIT_RATIO: Final = 0.25
"""A strong call waits for an owner no longer than `OWNER_WAIT_S`, or this share of its timeout."""


def may_be_weak_elsewhere(core: Keyspace, key: str) -> bool:
    """Return whether this host does not own the key, and the key may have a weak write."""
    if core.whole:
        return False
    plane = core.plane
    if plane.forwarded.last(core.name, key).owner or plane.replica.read(core.name, key):
        return not core.is_home(key)
    # The owners are computed last, because a store with only strong writes never needs them.
    peers = plane.replica.announcements.with_keys(plane.replica.others(), core.name)
    if not peers or core.is_home(key):
        return False
    return any(owner in peers and plane.context.is_up(owner) for owner in core.homes(key))


async def owner_view(
    core: Keyspace, rpc: StoreRpc, key: str, until: float, after: Past = NO_PAST
) -> View | None:
    """Return the newest view of a key that this host does not own, or None on an owner.

    The view, or this owner's replica, includes the session's updates in `after`. Those of
    unreachable hosts are excepted, because a strong call needs only a majority.

    Raises:
        StaleReplica: The session's updates did not arrive by the deadline.
    """
    plane = core.plane
    needed: Vector = {}
    for actor, seq in after.vector.items():
        writer = plane.replica.actors.get(actor, "")
        if writer == plane.host_id or plane.context.is_up(writer):
            needed[actor] = seq
    if not core.is_home(key):
        return await _ask_owner(core, rpc, key, until, needed)
    if needed and not await plane.notification.until(lambda: core.covers(Past(needed)), until):
        raise _session_error(core, key)
    return None


async def _ask_owner(core: Keyspace, rpc: StoreRpc, key: str, until: float, needed: Vector) -> View:
    """Return an owner's view or, if none answers in time, this host's own write or `NOTHING`.

    This host's copy counts only while it has an update that an owner may lack. Any other copy may
    be older than a delete whose tombstone has been collected.
    """
    plane = core.plane
    own = core.view(key) if core.after_own_update(key, NO_PAST).vector else NOTHING
    wait_s = min(OWNER_WAIT_S, plane.left(until) * OWNER_WAIT_RATIO)
    limit = until if needed else plane.clock.monotonic() + wait_s
    past = Past(needed)
    write = plane.forwarded.last(core.name, key)
    if write.version.stamp > core.floor(key):
        past = Past(joined(needed, {write.version.actor: write.version.seq}))
    level = "session" if past.vector else "local"
    try:
        view, index = await first_answer(
            plane,
            core.reachable_owners(key),
            lambda owner: rpc.read(core, owner, key, level, past, plane.left(limit)),
        )
        if not is_weak(view) and view.stamp > core.floor(key):
            # That strong write may be the adoption of a weak write which the caller must see.
            await plane.notification.until(lambda: plane.strong.applied_index >= index, limit)
        return view if view.stamp >= own.stamp else own
    except Unavailable:
        if needed and core.reachable_owners(key):
            raise _session_error(core, key) from None
    if write.version.stamp <= own.stamp:
        return own
    return view_of(RegisterState([RegisterEntry(*write.version, write.value)], {}))


def _session_error(core: Keyspace, key: str) -> StaleReplica:
    return StaleReplica(
        f"{core.what(key)}: no owner had this session's earlier updates before the deadline; "
        "nothing was changed"
    )


def is_weak(view: View) -> bool:
    """Return whether a view shows a plain value, or a delete, that is not strong."""
    return view.type == REGISTER and view.version is not None and view.version.actor != GROUP


def newer_write(core: Keyspace, key: str, remote: View | None) -> View | None:
    """Return the weak write that supersedes this host's strong record of the key, if any.

    `remote` is the result of `owner_view`.
    """
    if remote is None and core.plane.replica.read(core.name, key) is None:
        return None
    view = remote or core.view(key)
    record = core.record(key)
    is_change = view.exists or record.value is not None
    return view if is_weak(view) and view.stamp > record.stamp and is_change else None


async def adopt(core: Keyspace, key: str, write: View, until: float) -> None:
    """Return once this host's strong record is at least as new as `write`.

    Raises:
        QuorateError: The group did not store the write, for example `StorageFull` or `Timeout`.
    """
    plane = core.plane
    # Concurrent readers of one key would otherwise each send its value to the group.
    await plane.notification.until(
        lambda: key not in core.adopting or core.floor(key) >= write.stamp, until
    )
    core.adopting.add(key)
    try:
        while (record := core.record(key)).stamp < write.stamp:
            with suppress(CompareFailed):
                await plane.strong.put(
                    core.name,
                    key,
                    write.value,
                    stamp=write.stamp,
                    version=record.version,
                    timeout_s=plane.left(until),
                )
    finally:
        core.adopting.discard(key)
        plane.notification.notify()
