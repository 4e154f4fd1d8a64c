"""Which keys a store has: of both planes, here and at the hosts that own what this one does not.

The law of this file: a list is what the asked hosts have now; it is at no single moment, and a key
that is written meanwhile may be missing.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable

from quorate.consistency.events.event import is_log_key
from quorate.consistency.ring.placement import TOGETHER
from quorate.consistency.store.forward import KEYS, Forward
from quorate.consistency.store.keyspace import Keyspace
from quorate.core.errors import Unavailable, UsageError

KEYS_LIMIT_MAX_KEYS = 10_000
PAGE_KEYS = 512


class Listing:
    """The keys of one store."""

    def __init__(self, core: Keyspace, forward: Forward) -> None:
        self._core = core
        self._forward = forward

    async def keys(self, prefix: str, after: str, limit: int, until: float) -> list[str]:
        """See `Store.keys`. Raises `UsageError`."""
        if type(limit) is not int or not 1 <= limit <= KEYS_LIMIT_MAX_KEYS:
            raise UsageError(f"limit must be 1 to {KEYS_LIMIT_MAX_KEYS}, not {limit!r}")
        core, plane = self._core, self._core.plane
        await self.ready(prefix)
        found = set(self.here(prefix, after, limit))
        if not core.whole:
            for peer in plane.nearest(plane.replica.others()):
                try:
                    rows = await self._forward.ask(
                        peer, KEYS, [core.name, prefix, after, limit], plane.left(until)
                    )
                except Unavailable:
                    continue
                found.update(row for row in rows if isinstance(row, str))
        return heapq.nsmallest(limit, found)

    async def ready(self, prefix: str) -> None:
        """Before `here`: the first time, this host's keys are put in order, some at a time. What an
        agent has under its own prefix always is."""
        replica = self._core.plane.replica
        while not replica.put_in_order(self._core.name, prefix):  # noqa: ASYNC110 - it does the work
            await asyncio.sleep(0)

    def here(self, prefix: str, after: str, limit: int) -> list[str]:
        """Of this host alone."""
        name, replica, strong = self._core.name, self._core.plane.replica, self._core.plane.strong

        def local(after: str, size: int) -> list[str]:
            return replica.keys_under(name, prefix, after, size)

        alive = self._existing(local, after, limit)
        if strong.has_any(name):
            also = self._existing(
                lambda at, size: strong.keys(name, prefix, at, size), after, limit
            )
            alive = heapq.nsmallest(limit, {*alive, *also})
        return alive

    def _existing(
        self, page_after: Callable[[str, int], list[str]], after: str, limit: int
    ) -> list[str]:
        """The first keys of one plane that exist, whichever plane shows them."""
        core, found = self._core, list[str]()
        size = min(limit, PAGE_KEYS)
        while page := page_after(after, size):
            for key in page:
                if is_log_key(key) and not core.name.startswith(TOGETHER):
                    continue  # a program that deletes all listed keys must not damage a log
                if core.view(key).exists:
                    found.append(key)
                else:
                    core.plane.replica.nothing_alive(core.name, key)
            if len(found) >= limit or len(page) < size:
                break
            after = page[-1]
        return found[:limit]
