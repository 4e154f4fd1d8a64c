"""Finds a weak write that is newer than its key's strong record, and makes it strong.

Invariant: adoption changes no key's value. It is a compare-and-set that keeps the weak write's
stamp, so it never replaces a strong write that it has not seen, and never hides a later weak write.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.states import GROUP, RegisterEntry, RegisterState, Vector, joined
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.keyspace import NO_PAST, Keyspace
from quorate.consistency.store.owner_choice import first_answer
from quorate.consistency.store.rpc import StoreRpc
from quorate.consistency.store.visible_state import NOTHING, REGISTER, View, view_of
from quorate.core.errors import CompareFailed, StaleReplica, Unavailable
from quorate.core.system.fence import unfenced

OWNER_WAIT_S: Final = 0.5
OWNER_WAIT_RATIO: Final = 0.25
"""A call that can do without an owner waits `OWNER_WAIT_S`, or this share of its timeout."""
ASK_AGAIN_S: Final = 0.05


def may_be_weak_elsewhere(core: Keyspace, key: str) -> bool:
    """Return whether this host does not own the key, and the key may have a weak write."""
    return not core.whole and core.plane.has_weak_writes(core.name) and not core.is_home(key)


async def owner_view(
    core: Keyspace,
    rpc: StoreRpc,
    key: str,
    until: float,
    after: Past = NO_PAST,
    *,
    is_required: bool = False,
) -> View | None:
    """Return the newest view of a key that this host does not own, or None if it need not ask.

    The view, or this owner's replica, includes the session's updates in `after`. Those of
    unreachable hosts are excepted, because a strong call needs only a majority.

    Raises:
        StaleReplica: By the deadline, the session's updates did not arrive or, if the view
            `is_required`, no host that may have the key's weak writes answered.
    """
    plane = core.plane
    needed: Vector = {}
    for actor, seq in after.vector.items():
        writer = plane.replica.actors.get(actor, "")
        if writer == plane.host_id or plane.context.is_up(writer):
            needed[actor] = seq
    if not needed and (core.whole or not plane.has_weak_writes(core.name)):
        return None
    is_first = True
    while True:
        if core.is_home(key):
            if not await core.wait_to_cover(Past(needed), until):
                raise _session_error(core, key)
            view = None
            is_sure = not core.absent_holders(key) or bool(core.view(key).version)
        else:
            view, is_sure = await _ask_owner(core, rpc, key, until, needed, is_first=is_first)
        if is_sure or not is_required or not plane.has_weak_writes(core.name):
            return view
        is_first = False
        hosts = core.absent_holders(key) or core.homes(key)
        await wait_for_owners(plane, until, core.what(key), hosts)


async def _ask_owner(
    core: Keyspace, rpc: StoreRpc, key: str, until: float, needed: Vector, *, is_first: bool
) -> tuple[View, bool]:
    """Return the newest of an owner's view and this host's own write, and whether one answered.

    This host's copy counts only while it has an update that an owner may lack. Any other copy may
    be older than a delete whose tombstone has been collected.
    """
    plane = core.plane
    own = core.view(key) if core.after_own_update(key, NO_PAST).vector else NOTHING
    wait_s = min(OWNER_WAIT_S, plane.left(until) * OWNER_WAIT_RATIO)
    limit = plane.after(wait_s) if is_first and not needed else until
    past = Past(needed)
    write = plane.forwarded.last(core.name, key)
    is_awaited = is_first and write.version.stamp > core.floor(key)
    if is_awaited:
        past = Past(joined(needed, {write.version.actor: write.version.seq}))
    sent = own
    if write.version.stamp > own.stamp:
        sent = view_of(RegisterState([RegisterEntry(*write.version, write.value)], {}))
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
        if view.version is None and not all(map(plane.context.is_up, plane.replica.others())):
            await rpc.fetch(core, key, limit)  # refused if the owner took over without the value
    except Unavailable:
        if needed and core.reachable_owners(key):
            raise _session_error(core, key) from None
        return sent, False
    own = own if is_first else sent
    return view if view.stamp >= own.stamp else own, True


async def wait_for_owners(
    plane: StoreContext, until: float, what: str, hosts: Iterable[str]
) -> None:
    """Pause a call that cannot see the weak writes of `hosts`, before it asks them again.

    Raises:
        StaleReplica: The deadline has passed.
    """
    await plane.pause(ASK_AGAIN_S, until)
    if not plane.left(until):
        raise StaleReplica(
            f"{what}: the store has had writes that are not strong, and the hosts that keep them "
            f"({', '.join(hosts)}) did not answer before the deadline; nothing was changed. Start "
            "them, or remove them from the cluster if they are lost"
        )


def _session_error(core: Keyspace, key: str) -> StaleReplica:
    return StaleReplica(
        f"{core.what(key)}: no owner had this session's earlier updates before the deadline; "
        "nothing was changed"
    )


def is_weak(view: View) -> bool:
    """Return whether a view shows a plain value, or a delete, that is not strong."""
    return view.type == REGISTER and view.version is not None and view.version.actor != GROUP


def crdt_of(core: Keyspace, key: str, remote: View | None) -> View | None:
    """Return the view of the key's CRDT, if it has one. `remote` is the result of `owner_view`."""
    view = remote or (core.crdt(key) and core.view(key))
    is_crdt = view and view.type != REGISTER and view.exists
    return view if is_crdt and core.record(key).value is None else None


def newer_write(core: Keyspace, key: str, remote: View | None) -> View | None:
    """Return the weak write that supersedes this host's strong record of the key, if any.

    `remote` is the result of `owner_view`.
    """
    if remote is None and core.state(key) is None:
        return None
    view = remote or core.view(key)
    record = core.record(key)
    is_change = view.exists or record.value is not None
    return view if is_weak(view) and view.stamp > record.stamp and is_change else None


@unfenced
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
