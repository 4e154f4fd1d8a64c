"""Lists the keys of a store, from both planes and from an owner of every key.

A page shows the strong records of one revision. Weak writes during the listing may be missing.
"""

import asyncio
import heapq
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.store.adoption import is_weak, wait_for_owners
from quorate.consistency.store.keyspace import NO_PAST, Keyspace
from quorate.consistency.store.rpc import KEYS, StoreRpc
from quorate.core.calls.pagination import ALL_ROWS, check_limit
from quorate.core.errors import Unavailable

KEYS_LIMIT_MAX_KEYS = 10_000
PAGE_KEYS = 512
SETTLE_TIMEOUT_S = 0.5
PEER_SHARE_RATIO = 0.7
"""A silent peer must leave time for the rest of the listing."""


class Listing:
    """The keys of one store."""

    def __init__(self, core: Keyspace, forward: StoreRpc) -> None:
        self._core = core
        self._forward = forward

    async def keys(
        self,
        prefix: str,
        after: str,
        limit: int,
        until: float,
        *,
        is_strong: bool,
        is_degraded: bool = False,
    ) -> list[str]:
        """See `Store.keys`. `limit` may be `ALL_ROWS`. Raises `UsageError` or `Unavailable`.

        `is_degraded` marks the listing of a strong store that does without a majority.
        """
        if limit != ALL_ROWS:
            check_limit(limit, KEYS_LIMIT_MAX_KEYS)
        if is_strong:
            await self._core.refuse_without_majority(prefix, until)
        elif not self._core.whole:
            await self._core.plane.context.stays_cut_off(until)  # a starting host would omit keys
        found: list[str] = []
        start: str | None = after
        while start is not None and len(found) < limit:
            page, start = await self._page(prefix, start, limit, until, is_strong, is_degraded)
            found += page
        return found[:limit]

    async def _page(
        self, prefix: str, after: str, limit: int, until: float, is_strong: bool, is_degraded: bool
    ) -> tuple[list[str], str | None]:
        """Merge one page of every host that is needed. Returns the keys and where to continue."""
        core = self._core
        plane = core.plane
        await self.ready(prefix)
        is_alone = core.whole or (
            (is_strong or is_degraded) and not plane.has_weak_writes(core.name)
        )
        pages = [] if is_alone else await self._of_peers(prefix, after, limit, until)
        if is_strong:  # after the peers, so that none has listed a newer strong record
            await plane.group.read_point("linearizable", plane.left(until))
        mine = self.here(prefix, after, limit)
        if is_alone:
            return mine, None
        last = min((page[-1] for page in (mine, *pages) if len(page) >= limit), default=None)
        own = set(mine)
        listed = {key for page in pages for key in page}
        keys = sorted(key for key in own | listed if last is None or key <= last)

        def is_agreed(key: str) -> bool:
            # Some hosts may not have received this host's delete of the key yet.
            is_listed = key in listed and not plane.forwarded.last(core.name, key).is_delete
            return is_listed and (key in own or core.view(key).version is None)

        found: list[str] = []
        for key, is_known in [(key, is_agreed(key)) for key in keys]:  # before any `await`
            if len(found) < limit and (is_known or await self._settle(key, key in own, until)):
                found.append(key)
        return found, last

    async def _of_peers(self, prefix: str, after: str, limit: int, until: float) -> list[list[str]]:
        """Return the first keys of each reachable peer, once every key has an owner among them."""
        core = self._core
        plane = core.plane

        async def ask(peer: str) -> tuple[str, list[str]]:
            keys = list[str]()
            size = min(limit, KEYS_LIMIT_MAX_KEYS)
            while True:
                question = [core.name, prefix, keys[-1] if keys else after, size]
                left_s = plane.left(until) * PEER_SHARE_RATIO
                page = await self._forward.ask(peer, KEYS, question, left_s)
                keys += page
                if len(page) < size or len(keys) >= limit:
                    return peer, keys

        never_answered = set(plane.replica.others())  # the last round has too little time to tell
        while True:
            pages = dict(await plane.gather(map(ask, plane.nearest(plane.replica.others()))))
            silent = [peer for peer in plane.replica.others() if peer not in pages]
            if len(silent) + plane.lacks_keys() < core.definition.replicas:
                return list(pages.values())
            never_answered -= pages.keys()
            await wait_for_owners(plane, until, f"{core.called}s", sorted(never_answered) or silent)

    async def _settle(self, key: str, exists_here: bool, until: float) -> bool:
        """Decide on a key about which this host and others disagree.

        What a host has of a key that it does not own can be older than the owners' state, or newer.
        """
        core = self._core
        plane = core.plane
        if core.is_home(key):
            return exists_here
        past = core.after_own_update(key, Past({}, plane.strong.applied_index))
        is_strong_here = exists_here and core.state(key) is None
        for peer in core.reachable_owners(key):
            with suppress(Unavailable):
                share_s = min(plane.left(until), SETTLE_TIMEOUT_S)
                view, _ = await self._forward.read(core, peer, key, "session", past, share_s)
                # A strong delete that only the owner shows is later than this page's revision.
                return view.exists or (is_strong_here and not is_weak(view))
        return exists_here

    async def at_owner(
        self, owner: str, key: str, prefix: str, after: str, limit: int, *, until: float
    ) -> list[str]:
        """Ask `owner` for a page of keys that are all in the partition of `key`.

        Raises:
            Unavailable: The host did not answer, or no longer owns the partition.
        """
        core = self._core
        left = core.plane.left
        page = await self._forward.ask(owner, KEYS, [core.name, prefix, after, limit], left(until))
        # A host that no longer owns the partition lists nothing, but it rejects a read.
        await self._forward.read(core, owner, key, "local", NO_PAST, left(until))
        return page

    def for_peer(self, prefix: str, after: str, limit: int) -> list[str]:
        """List the keys that this host answers for: its own, and those with no owner in reach."""
        core = self._core
        if core.whole:
            return self.here(prefix, after, limit)

        def answers_for(key: str) -> bool:
            is_owner = core.plane.replica.owns(core.name, key) or core.is_home(key)
            return is_owner or not core.nearest_owners(key)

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
        name = self._core.name
        replica = self._core.plane.replica
        strong = self._core.plane.strong

        if wanted is None and not replica.key_states.store(name).has_had_keys:
            return strong.keys(name, prefix, after, limit)
        alive = self._existing(partial(replica.keys_under, name, prefix), after, limit, wanted)
        if strong.has_any(name):
            also = self._existing(partial(strong.keys, name, prefix), after, limit, wanted)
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
        core = self._core
        found = list[str]()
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
