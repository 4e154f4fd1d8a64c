"""The reads that ask the Raft group: `latest` sees every level, and `linearizable` only strong."""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.store import adoption
from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.rpc import StoreRpc
from quorate.consistency.store.visible_state import View, strong_view
from quorate.core.errors import QuorateError, UsageError

ADOPTION_RATIO: Final = 0.5
"""The share of its remaining time that a read waits for an adoption."""


class StrongReads:
    """The strong reads of one store on one host. `until`: the deadline in monotonic seconds."""

    def __init__(self, core: Keyspace, forward: StoreRpc) -> None:
        self._core = core
        self._forward = forward
        self._plane = core.plane
        self._is_looking = False
        """Whether an owner is being asked for a value that a linearizable read has hidden."""

    async def linearizable(self, key: str, until: float) -> View:
        """Read the last strong write, and warn if the key has a newer value."""
        core = self._core
        if (state := core.crdt(key)) is not None:
            raise UsageError(
                f"{core.what(key)} is a {state.kind}, which has no linearizable read; use local, "
                "session or bounded(ms=)"
            )
        await core.refuse_without_majority(key, until)
        await self._catch_up(until)
        if core.name not in self._plane.shadowed.warned_reads:
            if core.is_home(key):
                self._warn_if_hidden(key, None)
            elif not self._is_looking and adoption.may_be_weak_elsewhere(core, key):
                self._is_looking = True
                self._plane.spawn(self._look_for_hidden_value(key), "look for a hidden value")
        return strong_view(core.record(key))

    async def latest(self, key: str, after: Past, until: float, *, needs_version: bool) -> View:
        """Read the newest write of any level, and adopt it if it is weak.

        `after` is the session's past. With `needs_version`, `cas` accepts the result's version.
        """
        core = self._core
        await core.refuse_without_majority(key, until)
        ask = partial(adoption.owner_view, core, self._forward, key, until, after, is_required=True)
        if after.vector or adoption.may_be_weak_elsewhere(core, key):
            _, remote = await asyncio.gather(self._catch_up(until), ask())
        else:
            await self._catch_up(until)
            remote = await ask()  # an owner may have announced a weak write meanwhile
        record = core.record(key)
        if crdt := adoption.crdt_of(core, key, remote):
            return crdt
        if (newer := adoption.newer_write(core, key, remote)) is None:
            return strong_view(record)
        # An adopted value would hide the concurrent values that siblings and merges must keep.
        if not newer.conflict and (needs_version or core.definition.resolver == "lww"):
            with suppress(QuorateError):
                limit = until - self._plane.left(until) * (1 - ADOPTION_RATIO)
                await adoption.adopt(core, key, newer, limit)
                return strong_view(core.record(key))
        # `cas` refuses this version. The writer's sequence number could match by chance.
        assert newer.version is not None
        return newer._replace(version=newer.version._replace(seq=record.version))

    async def _catch_up(self, until: float) -> None:
        plane = self._plane
        started = plane.now()
        await plane.strong.catch_up(plane.left(until))
        plane.strong_fresh_at = max(plane.strong_fresh_at, started)

    async def _look_for_hidden_value(self, key: str) -> None:
        with suppress(QuorateError):
            until = self._plane.until(None)
            self._warn_if_hidden(
                key, await adoption.owner_view(self._core, self._forward, key, until)
            )
        self._is_looking = False

    def _warn_if_hidden(self, key: str, remote: View | None) -> None:
        core = self._core
        newer = adoption.newer_write(core, key, remote)
        if newer and newer.value != core.record(key).value:
            self._plane.shadowed.warn_of_read(core.name, core.what(key))
