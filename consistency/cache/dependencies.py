"""Checks whether the store keys that a cached value depends on have had eventual updates.

Strong writes are visible in every host's copy of the group's state, and `cache_lookup.py` checks
those. Eventual updates reach only the key's owners, so a host that is not one of them has to ask.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from quorate.consistency.cache.options import DependencyKey, StoreLike
from quorate.consistency.cache.records import DependencyVersion
from quorate.consistency.replica.key_versions import KeyVersion
from quorate.consistency.versions.vectors import covers
from quorate.core.machine.write_batch import STORE_PREFIX

AskOwners = Callable[[str, str], Awaitable[list[KeyVersion] | None]]
"""(store, key): the key's version on each reachable owner; None if there is no such store."""


class StoreKeyDependencies:
    """The store dependencies of one cache.

    Args:
        ask_owners: Finds the versions of a key in this host's stores.
    """

    def __init__(self, ask_owners: AskOwners | None) -> None:
        self._ask_owners = ask_owners
        self._given: dict[str, StoreLike] = {}
        """The objects that callers have passed as stores, by namespace."""

    def remember(self, wanted: Sequence[DependencyKey]) -> None:
        """Keep the callers' store objects, which are used when the host has no such store."""
        self._given.update({one.namespace: one.store for one in wanted if one.store is not None})

    async def snapshot(self, wanted: Sequence[DependencyKey]) -> list[dict[int, int]]:
        """Return, for each dependency, the updates that a read is sure to reflect from now on."""
        return [
            {
                actor: min(version.context.get(actor, 0) for version in versions)
                for actor in sorted({actor for version in versions for actor in version.context})
            }
            for versions in await self._of_all(wanted)
        ]

    async def changed(self, depends_on: Sequence[DependencyVersion]) -> bool:
        """Return whether any dependency has an update that its `snapshot` did not include."""
        return any(
            _differs(version, seen.versions)
            for seen, versions in zip(depends_on, await self._of_all(depends_on), strict=True)
            for version in versions
        )

    async def _of_all(
        self, keys: Sequence[DependencyKey] | Sequence[DependencyVersion]
    ) -> list[list[KeyVersion]]:
        if sum(one.namespace.startswith(STORE_PREFIX) for one in keys) < 2:  # no tasks are needed
            return [await self._versions(one.namespace, one.key) for one in keys]
        return await asyncio.gather(*(self._versions(one.namespace, one.key) for one in keys))

    async def _versions(self, namespace: str, key: str) -> list[KeyVersion]:
        if not namespace.startswith(STORE_PREFIX):
            return []
        name = namespace.removeprefix(STORE_PREFIX)
        if self._ask_owners and (found := await self._ask_owners(name, key)) is not None:
            return found
        if (store := self._given.get(namespace)) is None:
            return []
        seen = dict(store.versions_seen(key))
        return [KeyVersion(seen, seen)]


def _differs(version: KeyVersion, snapshot: dict[int, int]) -> bool:
    if not version.context:
        return bool(snapshot)  # the key was deleted, and its tombstone has been collected
    return not covers(snapshot, version.updates)
