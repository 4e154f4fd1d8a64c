"""Lists the keys of a store, from both planes and from all reachable hosts.

A listing is not a snapshot: a key that is written during the listing may be missing.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable
from contextlib import suppress

from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.rpc import KEYS, StoreRpc
from quorate.consistency.store.tokens import Past
from quorate.core.errors import Unavailable, UsageError

KEYS_LIMIT_MAX_KEYS = 10_000
PAGE_KEYS = 512
SETTLE_TIMEOUT_S = 0.5


class Listing:
    """The keys of one store."""

    def __init__(self, core: Keyspace, forward: StoreRpc) -> None:
        self._core = core
        self._forward = forward

    async def keys(self, prefix: str, after: str, limit: int, until: float) -> list[str]:
        """See `Store.keys`. Raises `UsageError`."""
        if type(limit) is not int or not 1 <= limit <= KEYS_LIMIT_MAX_KEYS:
            raise UsageError(f"limit must be 1 to {KEYS_LIMIT_MAX_KEYS}, not {limit!r}")
        await self.ready(prefix)
        if self._core.whole:
            return self.here(prefix, after, limit)
        await self._core.plane.context.stays_cut_off(until)  # a starting host would omit keys
        found: list[str] = []
        start: str | None = after
        while start is not None and len(found) < limit:
            page, start = await self._of_all_hosts(prefix, start, limit, until)
            found += page
        return found[:limit]

    async def _of_all_hosts(
        self, prefix: str, after: str, limit: int, until: float
    ) -> tuple[list[str], str | None]:
        """Merge one page of every reachable host. Returns the keys and where to continue."""
        core, plane = self._core, self._core.plane
        mine = self.here(prefix, after, limit)
        question = [core.name, prefix, after, limit]
        pages: list[list[str]] = await plane.gather(
            self._forward.ask(peer, KEYS, question, plane.left(until))
            for peer in plane.nearest(plane.replica.others())
        )
        last = min((page[-1] for page in (mine, *pages) if len(page) >= limit), default=None)
        own, listed = set(mine), {key for page in pages for key in page}
        found: list[str] = []
        for key in sorted(own | listed):
            if (last is not None and key > last) or len(found) == limit:
                break
            # Some hosts may not have received this host's delete of the key yet.
            is_listed = key in listed and not plane.forwarded.last(core.name, key).is_delete
            is_agreed = is_listed and (key in own or core.view(key).version is None)
            if is_agreed or await self._settle(key, key in own, until):
                found.append(key)
        return found, last

    async def _settle(self, key: str, exists_here: bool, until: float) -> bool:
        """Decide on a key about which this host and others disagree.

        What a host has of a key that it does not own can be older than the owners' state, or newer.
        """
        core, plane = self._core, self._core.plane
        if core.is_home(key):
            return core.view(key).exists
        past = core.after_own_update(key, Past({}, plane.strong.applied_index))
        for peer in core.reachable_owners(key):
            with suppress(Unavailable):
                share_s = min(plane.left(until), SETTLE_TIMEOUT_S)
                view, _ = await self._forward.read(core, peer, key, "session", past, share_s)
                return view.exists
        return exists_here

    async def at_owner(
        self, owner: str, key: str, prefix: str, after: str, limit: int, *, until: float
    ) -> list[str]:
        """Ask `owner` for a page of keys that are all in the partition of `key`.

        Raises:
            Unavailable: The host did not answer, or no longer owns the partition.
        """
        core, left = self._core, self._core.plane.left
        page = await self._forward.ask(owner, KEYS, [core.name, prefix, after, limit], left(until))
        # A host that no longer owns the partition lists nothing, but it rejects a read.
        await self._forward.read(core, owner, key, "local", Past({}), left(until))
        return page

    def for_peer(self, prefix: str, after: str, limit: int) -> list[str]:
        """List the keys that this host answers for: its own, and those with no owner in reach."""
        core, plane = self._core, self._core.plane
        if core.whole:
            return self.here(prefix, after, limit)

        def answers_for(key: str) -> bool:
            if plane.replica.owns(core.name, key) or core.is_home(key):
                return True
            return not plane.nearest(core.homes(key))

        return self.here(prefix, after, limit, answers_for)

    async def ready(self, prefix: str) -> None:
        """Build the sorted key index that `here` needs, yielding to the event loop between batches.

        Keys under an agent's prefix are always indexed.
        """
        replica = self._core.plane.replica
        while not replica.put_in_order(self._core.name, prefix):  # noqa: ASYNC110 - it does the work
            await asyncio.sleep(0)

    def here(
        self, prefix: str, after: str, limit: int, wanted: Callable[[str], bool] | None = None
    ) -> list[str]:
        """List the keys that exist on this host, optionally only those that are `wanted`."""
        name, replica, strong = self._core.name, self._core.plane.replica, self._core.plane.strong

        def local(after: str, size: int) -> list[str]:
            return replica.keys_under(name, prefix, after, size)

        alive = self._existing(local, after, limit, wanted)
        if strong.has_any(name):
            also = self._existing(
                lambda at, size: strong.keys(name, prefix, at, size), after, limit, wanted
            )
            alive = heapq.nsmallest(limit, {*alive, *also})
        return alive

    def _existing(
        self,
        page_after: Callable[[str, int], list[str]],
        after: str,
        limit: int,
        wanted: Callable[[str], bool] | None,
    ) -> list[str]:
        """List the first keys of one plane that exist in the combined view of both planes."""
        core, found = self._core, list[str]()
        size = min(limit, PAGE_KEYS)
        while page := page_after(after, size):
            for key in filter(wanted, page):
                if core.view(key).exists:
                    found.append(key)
                else:
                    core.plane.replica.nothing_alive(core.name, key)
            if len(found) >= limit or len(page) < size:
                break
            after = page[-1]
        return found[:limit]
