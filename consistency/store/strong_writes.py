"""Strong writes to a store, and their interaction with writes of other levels."""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.states import GROUP
from quorate.consistency.store import adoption
from quorate.consistency.store.keyspace import NO_PAST, Keyspace, UpdateRequest
from quorate.consistency.store.rpc import StoreRpc
from quorate.consistency.store.visible_state import View
from quorate.consistency.strong_plane import (
    NEVER_WRITTEN,
    StrongRecord,
    StrongWrite,
    thing_of,
    write_of,
)
from quorate.core.coordination.read_modify_write import Modify, UpdateTarget, WriteExtender
from quorate.core.coordination.shared_updates import write_in_turn
from quorate.core.errors import NotCommitted, Refused, Siblings, StorageFull, WrongType
from quorate.core.group.submitter import Applied
from quorate.core.machine.limits import IDS_MAX
from quorate.core.machine.ops import NO_VALUE, REPORT_VALUE
from quorate.core.machine.write_batch import STORE_PREFIX
from quorate.core.values import codec


class StrongWrites:
    """The strong writes of one store on one host. Each call ends by `wanted.until`."""

    def __init__(self, core: Keyspace, forward: StoreRpc) -> None:
        self._core = core
        self._forward = forward
        self._plane = core.plane

    async def put(self, key: str, value: bytes | None, wanted: UpdateRequest) -> StrongWrite:
        """Write a value; None deletes."""
        core = self._core
        remote = newer = None
        if value is None or core.record(key).value is None:  # it could be a CRDT
            remote = await self._owner_view(key, wanted.until, NO_PAST)
            newer = adoption.newer_write(core, key, remote) if value is None else None
        if newer and not newer.conflict:
            # After the adoption, the group decides which of several deletes removes the value.
            with suppress(StorageFull):
                await adoption.adopt(core, key, newer, wanted.until)
                newer = None
        write = await self._plane.strong.put(
            core.name,
            key,
            value,
            floor=self._floor(key, wanted, remote),
            version=REPORT_VALUE if value is None else -1,
            timeout_s=self._plane.left(wanted.until),
            request_id=wanted.request_id,
            intent=wanted.intent,
        )
        return write._replace(is_change=newer.exists) if newer else write

    async def update(self, key: str, function: Modify, wanted: UpdateRequest) -> StrongWrite:
        """Apply `function` to the key's value, after this host's earlier updates of the key."""
        target = UpdateTarget(STORE_PREFIX + self._core.name, key, 0)
        writer = _UpdateWriter(self, self._core, key, wanted)
        timeout = self._plane.left(wanted.until) if wanted.has_timeout else None
        return await write_in_turn(self._plane.group, target, writer, function, timeout)

    async def update_now(
        self,
        key: str,
        function: Modify,
        wanted: UpdateRequest,
        on_progress: Callable[[], float],
        add_writes: WriteExtender,
    ) -> StrongWrite:
        """Apply `function` to the key's value. Its result replaces a weak write in one command."""
        core = self._core
        plane = self._plane
        if wanted.start_from == "newest":
            await self._forward.gather(core, key, wanted.until, wanted.after)
            core.refuse_crdt(key, "a strong update")
            remote = None
        else:
            is_latest = wanted.start_from is None
            after = wanted.after if is_latest else NO_PAST
            remote = await self._owner_view(key, wanted.until, after, is_required=is_latest)
        ignored = None
        result = b""
        seen_stamp = math.inf

        def change(value: bytes | None) -> bytes:
            nonlocal ignored, result, seen_stamp
            seen_stamp = max(core.floor(key), self._floor(key, wanted, remote))
            newer = adoption.newer_write(core, key, remote)
            if wanted.start_from == "strong":
                ignored = newer if newer and (newer.conflict or newer.value != value) else None
            elif newer is not None:
                self._refuse_siblings(key, newer, "updated")
                value = newer.value
            result = function(value)
            return result

        write = await plane.strong.update(
            core.name,
            key,
            change,
            floor=lambda: self._floor(key, wanted, remote),
            timeout_s=plane.left(wanted.until),
            request_id=wanted.request_id,
            on_progress=on_progress,
            add_writes=add_writes,
        )
        written = StrongRecord(write.stamp, result, write.version)
        if ignored is not None and ignored.stamp <= write.stamp:  # a repeated request hides nothing
            plane.shadowed.report_ignored(core.name, key, ignored, written)
        plane.shadowed.report_missed(core.name, key, seen_stamp, written)
        return write

    async def cas(
        self, key: str, value: bytes | None, version: int, wanted: UpdateRequest
    ) -> StrongWrite:
        """Adopt a newer weak write, and then write if the key has this version.

        Raises `Refused`.
        """
        core = self._core
        plane = self._plane
        remote = await self._owner_view(key, wanted.until, wanted.after, is_required=not version)
        if adoption.is_weak(remote or core.view(key)):
            # A stale record could make a delete look as if it changed nothing.
            await plane.strong.catch_up(plane.left(wanted.until))
            is_repeat = plane.group.once.is_done(thing_of(core.name, key), wanted.request_id)
            if not is_repeat and (newer := adoption.newer_write(core, key, remote)):
                self._refuse_siblings(key, newer, "compared")
                await adoption.adopt(core, key, newer, wanted.until)
                # The caller cannot know the new version, but a weak write's `seq` may equal it.
                version = version and IDS_MAX
        floor = self._floor(key, wanted, remote)
        if version == NEVER_WRITTEN:  # it also matches a deleted key, which has a version
            version = NO_VALUE
        seen_stamp = max(core.floor(key), floor)
        write = await plane.strong.put(
            core.name,
            key,
            value,
            version=version,
            floor=floor,
            timeout_s=plane.left(wanted.until),
            request_id=wanted.request_id,
            intent=wanted.intent,
        )
        written = StrongRecord(write.stamp, value, write.version)
        plane.shadowed.report_missed(core.name, key, seen_stamp, written)
        return write

    async def promote(self, key: str, wanted: UpdateRequest) -> StrongWrite:
        """Write what a local read shows, unless the group has something newer."""
        core = self._core
        plane = self._plane
        if not core.is_home(key):
            await self._forward.fetch(core, key, wanted.until, wanted.after)
        while True:
            core.refuse_crdt(key, "promote")
            record = await plane.strong.read(core.name, key, plane.left(wanted.until))
            core.refuse_deleted()
            view = core.view(key)
            self._refuse_siblings(key, view, "promoted")
            if view.version is None or view.version.actor == GROUP:
                index = plane.strong.applied_index
                return StrongWrite(plane.group.term, index, record.version, record.stamp)
            try:
                return await plane.strong.put(
                    core.name,
                    key,
                    view.value,
                    floor=self._floor(key, wanted, view),
                    version=record.version,
                    timeout_s=plane.left(wanted.until),
                )
            except Refused:
                if not plane.left(wanted.until):
                    raise NotCommitted(
                        f"{core.what(key)}: other writers won every attempt before the deadline; "
                        "nothing was changed"
                    ) from None

    # --- writes of other levels -------------------------------------------------------------------

    def _floor(self, key: str, wanted: UpdateRequest, view: View | None) -> int:
        """A strong write is later than all that this host and the session have seen of the key."""
        state = self._core.state(key)
        forwarded = self._plane.forwarded.last(self._core.name, key).version
        return max(wanted.after.stamp, *(seen.stamp for seen in (state, view, forwarded) if seen))

    async def _owner_view(
        self, key: str, until: float, after: Past, *, is_required: bool = False
    ) -> View | None:
        """Return `adoption.owner_view`. Raises `WrongType` if the owner has a CRDT."""
        core = self._core
        rpc = self._forward
        view = await adoption.owner_view(core, rpc, key, until, after, is_required=is_required)
        if view and adoption.crdt_of(core, key, view):
            raise WrongType(
                f"{core.what(key)} is a {view.type}: strong writes are for plain values; use its "
                "typed handle"
            )
        return view

    def _refuse_siblings(self, key: str, view: View, done: str) -> None:
        if view.conflict:
            what = self._core.what(key)
            raise Siblings(
                f"{what}: {view.conflict}; put one value before it is {done}",
                [codec.show_value(value, what) for value in view.siblings],
            )


class _UpdateWriter(NamedTuple):
    """The `KeyWriter` of a strong update. The stamps of a chain's records are consecutive."""

    writes: StrongWrites
    core: Keyspace
    key: str
    wanted: UpdateRequest

    @property
    def is_exclusive(self) -> bool:
        """A chain has one starting value, which these options may choose differently."""
        return bool(self.wanted.request_id or self.wanted.start_from or self.wanted.after.vector)

    async def write(
        self,
        modify: Modify,
        timeout: float | None,
        on_progress: Callable[[], float],
        add_writes: WriteExtender,
    ) -> StrongWrite:
        wanted = self.wanted._replace(until=self.core.plane.until(timeout))
        return await self.writes.update_now(self.key, modify, wanted, on_progress, add_writes)

    def link(
        self, base: int, position: int, before: bytes, value: bytes, left_s: float
    ) -> Awaitable[Applied]:
        strong = self.core.plane.strong
        return strong.link(self.core.name, self.key, base + position, before, value, left_s)

    def result(self, applied: Applied) -> StrongWrite | None:
        return write_of(self.core.name, self.key, applied)
