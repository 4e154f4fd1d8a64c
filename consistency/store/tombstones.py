"""Collects the strong tombstones that no longer hide anything.

A strong tombstone hides the key's older eventual writes, so it must outlast them on every replica.
The key's first owner waits until it has all updates that any member had made when the tombstone
was already applied. It then deletes the hidden values as an eventual delete does. Once that delete
has been collected too, no replica has the key, and the strong tombstone goes.

Nothing is collected while a member is absent, because that member may hold such a write.
"""

import asyncio
from contextlib import suppress
from typing import Final

from quorate.consistency.replica.states import KeyState, RegisterState, joined
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.purge import purge_deleted, remove_tombstones
from quorate.consistency.store.session_repair import heads_of
from quorate.core.errors import QuorateError
from quorate.core.machine.limits import TOMBSTONES_MAX
from quorate.core.machine.records import KvRecord
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.machine.write_batch import STORE_PREFIX

PASS_S: Final = 60.0
"""The time between passes. A pass handles the tombstones that the previous one already had."""
PAGE_KEYS: Final = TOMBSTONES_MAX // 4
TIMEOUT_S: Final = 5.0


class TombstoneCollector:
    """Collects the strong tombstones of the keys whose first owner is this host."""

    def __init__(self, plane: StoreContext) -> None:
        self._plane = plane

    async def run(self) -> None:
        """Make a pass every `PASS_S` seconds, until cancelled."""
        group = self._plane.group
        while True:
            revision = group.machine.revision
            await asyncio.sleep(PASS_S)
            await purge_deleted(self._plane)
            await self._pass(revision)

    async def _pass(self, revision: int) -> None:
        plane = self._plane
        group = plane.group
        stores = list(filter(plane.strong.has_any, plane.catalog.agreed))
        for store in stores:
            ns = STORE_PREFIX + store
            with group.error_log.attempt(f"moving the tombstones of {store!r}", every_s=PASS_S):
                while group.leads and not group.machine.tombstones.is_migrated(ns):
                    await remove_tombstones(group, store, [])  # moves those of earlier versions
        stores = [store for store in stores if self._page(store, "", limit=1)]
        epoch = plane.epoch
        is_current = False
        with suppress(QuorateError):  # the host is stopping, or was removed
            is_current = bool(stores) and await self._has_all_updates()
        for store in stores if is_current else ():
            with group.error_log.attempt(f"collecting the tombstones of {store!r}", every_s=PASS_S):
                await self._collect(store, revision, epoch)

    async def _has_all_updates(self) -> bool:
        """Wait until this host has every update that any member has now. Return whether it has."""
        plane = self._plane
        replica = plane.replica
        until = plane.until(TIMEOUT_S)
        others = replica.others()
        heads, ring = await heads_of(plane, others, until), replica.ring
        if heads is None or ring is None or ring.is_moving:
            return False
        for report in map(replica.progress.reports.get, others):
            if report is None or report.epoch != ring.epoch:
                return False
            heads = joined(heads, report.vector)  # adds the updates of removed members
        return await plane.notification.until(lambda: replica.covers(heads), until)

    async def _collect(self, store: str, revision: int, epoch: int) -> None:
        plane = self._plane
        after = ""
        while page := self._page(store, after):
            if plane.epoch != epoch:  # the updates that were awaited may concern other keys
                return
            unneeded: list[tuple[str, int]] = []
            for row in page:
                if row.mod_revision > revision or not self._is_responsible(store, row.key):
                    continue
                if (state := plane.replica.read(store, row.key)) is None:
                    unneeded.append((row.key, row.version))
                else:
                    self._delete_if_hidden(store, row, state)
            if unneeded:
                await remove_tombstones(plane.group, store, unneeded)
            after = page[-1].key
            await asyncio.sleep(0)

    def _page(self, store: str, after: str, limit: int = PAGE_KEYS) -> list[KvRecord]:
        return self._plane.group.machine.tombstones.page(STORE_PREFIX + store, after, limit)

    def _is_responsible(self, store: str, key: str) -> bool:
        """Return whether this host is the key's first owner, and has all its updates."""
        plane = self._plane
        replica = plane.replica
        held = replica.key_states.store(store)
        shard = replica.partition_of(store, key), held.definition.replicas
        if plane.homes(*shard)[0] != plane.host_id or not replica.merger.is_complete(held, key):
            return False
        return not plane.unheard(*shard) and (store, key) not in replica.quarantine.rows

    def _delete_if_hidden(self, store: str, tombstone: KvRecord, state: KeyState) -> None:
        is_hidden = state.stamp <= read_stamped(tombstone.value)[0]
        if is_hidden and isinstance(state, RegisterState) and not state.is_dead:
            # The lowest possible stamp, so that it cannot win over a concurrent write.
            self._plane.replica.writer.put(
                store, tombstone.key, None, None, 0, stamp=state.stamp + 1
            )
