"""Frees the data of deleted stores.

A host that was away can still send such data. No reader sees it, and the next purge removes it.
"""

import asyncio

from quorate.consistency.store.context import StoreContext
from quorate.core.coordination.kv import KV
from quorate.core.group.group import Group
from quorate.core.machine import commands, results
from quorate.core.machine.limits import TOMBSTONES_MAX
from quorate.core.machine.write_batch import STORE_PREFIX


async def purge_deleted(plane: StoreContext) -> None:
    """Remove this host's copies of deleted stores. The leader removes their strong data too."""
    for store in list(plane.catalog.successors):
        while store in plane.replica.key_states.stores and not plane.replica.stopped:
            plane.replica.purge(store)
            await asyncio.sleep(0)
        with plane.group.error_log.attempt("the purge of a deleted store"):
            if plane.group.leads:
                await purge_strong(plane.group, store)


async def purge_strong(group: Group, store: str) -> None:
    """Delete a store's strong records, strong events and tombstones. Raises `Unavailable`."""
    for ns in (STORE_PREFIX + store, f"e:{store}"):
        if group.machine.kv_range(ns=ns, limit=1):
            await KV(group, ns).delete_prefix("")
    while page := group.machine.tombstones.page(STORE_PREFIX + store, "", TOMBSTONES_MAX // 4):
        await remove_tombstones(group, store, [(row.key, row.version) for row in page])


async def remove_tombstones(group: Group, store: str, versions: list[tuple[str, int]]) -> None:
    """Delete the strong tombstones that still have these versions. Raises `Unavailable`."""
    command = commands.collect_tombstones(STORE_PREFIX + store, versions)
    size_bytes = sum(len(key) + 16 for key, _ in versions) + 64
    _, _, result = await group.propose(command, size_bytes, None)
    results.raise_for(result, f"collecting the tombstones of store {store!r}")
