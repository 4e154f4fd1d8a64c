"""Finds the stores that would have keys or updates without a reachable copy if a host stopped.

It relies on the ring and on the progress reports that the stores of every release exchange. Every
member reports a sequence number for each writer, even for keys that the member does not own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Final, NamedTuple

from quorate.consistency.replica.states import BESIDE_LOGS, GROUP, joined
from quorate.consistency.ring.placement import PARTITIONS
from quorate.hosts.runtime import Runtime

POLL_S: Final = 0.02
STORES_SHOWN: Final = 5


class Shortage(NamedTuple):
    """What depends on one host, as a clause, and the remedy."""

    kind: str
    what: str
    remedy: str


async def find_shortage(
    runtime: Runtime, host: str, others: Collection[str], timeout_s: float
) -> Shortage | None:
    """Return None once every key has an owner among `others` with all that `host` has now.

    Waits up to `timeout_s` while replication or a move of keys can still bring that about.
    """
    runtime.stores.refresh()
    if not runtime.stores.is_open or not runtime.stores.replica.stores():
        return None
    replica, now = runtime.stores.replica, runtime.clock.monotonic
    began, held_by = now(), runtime.replication.held_by
    replica.probe()
    # Fixed at the first answer, because the others never catch up with a host under load.
    wanted = replica.announcements.heads() if host == runtime.host_id else None
    held = dict(replica.applied if host == runtime.host_id else held_by(host))
    while True:
        if wanted is None:
            wanted = replica.freshness.heads([host], began)
        needed = [one for one in joined(held, wanted or {}).items() if GROUP < one[0] < BESIDE_LOGS]
        up = {one for one in others if one == runtime.host_id or runtime.mesh.is_up(one)}
        has = {one: replica.applied if one == runtime.host_id else held_by(one) for one in up}
        current = {one for one in up if all(has[one].get(actor, 0) >= n for actor, n in needed)}
        ring, stores = replica.ring, _stores_without_owner(runtime, current)
        is_moving = ring is None or ring.before is not None or not up <= set(ring.hosts)
        if not stores and wanted is not None:
            return None
        can_improve = not stores or up != current or (is_moving and runtime.group.quorum_reachable)
        if now() - began >= timeout_s or not up or not can_improve:
            break
        await asyncio.sleep(POLL_S)
    if not stores:
        what = f"host {host} does not answer, and may have store updates that no other host has"
        return Shortage("unknown", what, "If it still runs, repair its connections first.")
    more = " and others" if stores[STORES_SHOWN:] else ""
    names = f"{'stores' if stores[1:] else 'store'} {', '.join(stores[:STORES_SHOWN])}{more}"
    if not _stores_without_owner(runtime, up):
        what = f"host {host} has updates that the other owners of {names} may lack"
        remedy = "Wait. If the host that made the updates is down, start it or remove it."
        return Shortage("updates_pending", what, remedy)
    what = f"some keys of {names} have no reachable copy without host {host}"
    if is_moving and up:
        return Shortage("keys_moving", what, "Wait until the keys have reached their new owners.")
    remedy = "Start the hosts that are down. With `replicas=1`, keys are unavailable during a stop."
    return Shortage("only_copy", what, remedy)


def _stores_without_owner(runtime: Runtime, hosts: set[str]) -> list[str]:
    """Return the stores with a partition that none of `hosts` owns whole.

    During a move, only the former owners are known to have all keys.
    """
    stores, placement = runtime.stores.replica.stores(), runtime.stores.replica.placement
    uncovered = {
        replicas
        for replicas in set(stores.values())
        if placement is None
        or any(hosts.isdisjoint(placement.former(one, replicas)) for one in range(PARTITIONS))
    }
    return sorted(repr(name) for name, replicas in stores.items() if replicas in uncovered)
