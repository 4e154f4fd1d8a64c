"""Finds the stores that would have keys or updates without a reachable copy if a host stopped.

It relies on the ring and on the progress reports that the stores exchange. Every member reports
a sequence number for each writer, even for keys that the member does not own.
"""

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from quorate.consistency.replica.states import BESIDE_LOGS, GROUP, joined
from quorate.consistency.ring.placement import PARTITIONS
from quorate.consistency.store import request_ids, rpc
from quorate.core.errors import QuorateError
from quorate.hosts.node.runtime.runtime import Runtime

POLL_S: Final = 0.02
"""The wait samples the progress of other hosts, because it must also notice that there is none."""
IDLE_MAX_S: Final = 2.0
"""The wait for copies ends after this long without progress."""
STORES_SHOWN: Final = 5


class CopyShortage(NamedTuple):
    """What depends on one host, as a clause, and the remedy."""

    kind: str
    what: str
    remedy: str


async def find_shortage(
    runtime: Runtime, host: str, others: Collection[str], timeout_s: float
) -> CopyShortage | None:
    """Return None once every key has an owner among `others` with all that `host` has now.

    Waits up to `timeout_s` while replication or a move of keys advances. A kill ends the wait.
    """
    runtime.stores.refresh()
    if not runtime.stores.is_open or not runtime.stores.replica.stores():
        return None
    replica = runtime.stores.replica
    now = runtime.clock.monotonic
    began = now()
    replica.probe()
    # Fixed at the first answer, because the others never catch up with a host under load.
    heads = replica.announcements.heads() if host == runtime.host_id else None
    held = dict(_held_by(runtime, host))
    last_progress = None
    idle_polls = 0
    while True:
        if heads is None:
            heads = replica.freshness.heads([host], began)
        needed = joined(held, heads or {})
        ring = replica.ring
        up = set(filter(runtime.is_linked, others))
        lags = {peer: _lag(_held_by(runtime, peer), needed) for peer in up}
        uncovered = _stores_without_owner(runtime, {peer for peer in up if not lags[peer]})
        is_moving = ring is None or ring.is_moving or not up <= set(ring.hosts)
        if not uncovered and heads is not None:
            return None
        can_move = is_moving and runtime.group.quorum_reachable
        may_answer = heads is None and runtime.mesh.is_up(host)
        can_improve = not uncovered or may_answer or any(lags.values()) or can_move
        progress = (ring, lags, runtime.stores.parts.exchange.states_served)
        last_progress, idle_polls = progress, (idle_polls + 1 if progress == last_progress else 0)
        # Polls are counted, so that a stall of this host's event loop is not blamed on the others.
        is_over = idle_polls * POLL_S >= IDLE_MAX_S or now() - began >= timeout_s
        if is_over or runtime.departure.is_killed or not up or not can_improve:
            break
        await asyncio.sleep(POLL_S)
    # A host that lags may lack the deletes that have emptied a store.
    if up and heads is not None and not any(lags.values()) and not runtime.departure.is_killed:
        until = min(began + timeout_s, now() + IDLE_MAX_S)
        uncovered = [name for name in uncovered if await _has_keys(runtime, host, name, until)]
        if not uncovered:
            return None
    return _diagnose(runtime, host, uncovered, up, is_moving)


async def _has_keys(runtime: Runtime, host: str, store: str, until: float) -> bool:
    """Return whether `host` may have keys of a store. Request IDs matter only beside their keys."""
    if store.startswith(request_ids.STORE):
        return False
    stores = runtime.stores.request_handler
    with suppress(QuorateError):
        left_s = stores.plane.left(until)
        return bool(await stores.forward.ask(host, rpc.KEYS, [store, "", "", 1], left_s))
    return True


def _diagnose(
    runtime: Runtime, host: str, stores: list[str], up: set[str], is_moving: bool
) -> CopyShortage:
    """Say why `stores` have no current copy among `up`. Without `stores`, `host` did not answer."""
    if not stores:
        what = f"host {host} does not answer, and may have store updates that no other host has"
        return CopyShortage("unknown", what, "If it still runs, repair its connections first.")
    stores = [repr(runtime.stores.parts.plane.catalog.public_name(name)) for name in stores]
    more = " and others" if stores[STORES_SHOWN:] else ""
    names = f"{'stores' if stores[1:] else 'store'} {', '.join(stores[:STORES_SHOWN])}{more}"
    down = ", ".join(sorted(runtime.configuration.ids - up - {host}))
    cause = f" (down: {down})" if down else ""
    # A new owner that has confirmed nothing yet does not replace an owner that is down.
    holders = {peer for peer in up if not down or any(_held_by(runtime, peer).values())}
    if not _stores_without_owner(runtime, holders):
        what = f"host {host} has updates that the other owners of {names} may lack{cause}"
        remedy = "Wait. If the host that made the updates is down, start it or remove it."
        return CopyShortage("updates_pending", what, remedy)
    what = f"some keys of {names} have no reachable copy without host {host}{cause}"
    if is_moving and up and not down:  # a move waits for every member
        return CopyShortage(
            "keys_moving", what, "Wait until the keys have reached their new owners."
        )
    remedy = "With `replicas=1`, keys are unavailable during a stop."
    return CopyShortage("only_copy", what, f"Start {down}. {remedy}" if down else remedy)


def _held_by(runtime: Runtime, host: str) -> Mapping[int, int]:
    is_local = host == runtime.host_id
    return runtime.stores.replica.applied if is_local else runtime.replication.held_by(host)


def _lag(held: Mapping[int, int], needed: Mapping[int, int]) -> int:
    """Count the updates that `held` lacks, among those that hosts replicate to each other."""
    actors = (actor for actor in needed if GROUP < actor < BESIDE_LOGS)
    return sum(max(0, needed[actor] - held.get(actor, 0)) for actor in actors)


def _stores_without_owner(runtime: Runtime, hosts: set[str]) -> list[str]:
    """Return the stores with a partition that none of `hosts` owns whole.

    During a move, only the former owners are known to have all keys.
    """
    stores = runtime.stores.replica.stores()
    placement = runtime.stores.replica.placement
    uncovered = {
        replicas
        for replicas in set(stores.values())
        if placement is None
        or any(hosts.isdisjoint(placement.former(part, replicas)) for part in range(PARTITIONS))
    }
    return sorted(name for name, replicas in stores.items() if replicas in uncovered)
