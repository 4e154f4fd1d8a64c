"""Strong writes to a store, and their interaction with writes of other levels."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from quorate.consistency.replica.states import GROUP
from quorate.consistency.store.keyspace import Keyspace, UpdateRequest
from quorate.consistency.store.rpc import NO_PAST, StoreRpc
from quorate.consistency.store.visible_state import NOTHING, REGISTER, View
from quorate.consistency.strong_plane import StrongRecord, StrongWrite
from quorate.core import codec
from quorate.core.errors import NotCommitted, Refused, Siblings, Unavailable, WrongType

CHECK_S: Final = 0.5
CHECK_RATIO: Final = 0.25
"""A strong write waits for an owner no longer than `CHECK_S`, or this share of its timeout."""


class StrongWrites:
    """The strong writes of one store on one host. Each call ends by `wanted.until`."""

    def __init__(self, core: Keyspace, forward: StoreRpc) -> None:
        self._core = core
        self._forward = forward
        self._plane = core.plane

    async def put(self, key: str, value: bytes | None, wanted: UpdateRequest) -> StrongWrite:
        """Write a value; None deletes."""
        core, plane = self._core, self._plane
        remote = None
        if not core.is_home(key) and core.record(key).value is None:  # it could be a CRDT
            remote = await self._ask_owner(key, wanted)
        return await plane.strong.put(
            core.name,
            key,
            value,
            floor=self._floor(key, wanted, remote),
            timeout_s=plane.left(wanted.until),
            request_id=wanted.request_id,
        )

    async def update(
        self, key: str, function: Callable[[bytes | None], bytes], wanted: UpdateRequest
    ) -> StrongWrite:
        """Apply `function` to the strong value or, if `wanted.from_newest`, to the newest one."""
        core, plane = self._core, self._plane
        remote = None
        if wanted.from_newest:
            await self._gather(key, wanted)
        elif not core.is_home(key):
            remote = await self._ask_owner(key, wanted)
        ignored, result = None, b""

        def change(value: bytes | None) -> bytes:
            nonlocal ignored, result
            ignored = self._newer(key, remote)
            if ignored is not None and wanted.from_newest:
                self._refuse_siblings(key, ignored, "updated")
                value, ignored = ignored.value, None
            result = function(value)
            return result

        write = await plane.strong.update(
            core.name,
            key,
            change,
            floor=lambda: self._floor(key, wanted, remote),
            timeout_s=plane.left(wanted.until),
            request_id=wanted.request_id,
        )
        self._report(key, ignored, result, write)
        return write

    async def cas(
        self, key: str, value: bytes | None, version: int, wanted: UpdateRequest
    ) -> StrongWrite:
        """Write if the strong record has this version. Raises `Refused`."""
        core, plane = self._core, self._plane
        remote = None if core.is_home(key) else await self._ask_owner(key, wanted)
        ignored = self._newer(key, remote)
        floor, left_s = self._floor(key, wanted, remote), plane.left(wanted.until)
        version = await plane.strong.expected_version(core.name, key, version, left_s)
        write = await plane.strong.put(
            core.name,
            key,
            value,
            version=version,
            floor=floor,
            timeout_s=plane.left(wanted.until),
            request_id=wanted.request_id,
        )
        self._report(key, ignored, value, write)
        return write

    async def promote(self, key: str, wanted: UpdateRequest) -> StrongWrite:
        """Write what a local read shows, unless the group has something newer."""
        core, plane = self._core, self._plane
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
        state = self._plane.replica.read(self._core.name, key)
        return max(wanted.after.stamp, 0 if state is None else state.stamp, (view or NOTHING).stamp)

    async def _ask_owner(self, key: str, wanted: UpdateRequest) -> View | None:
        """Return the nearest owner's view, or None: a strong write needs only a majority.

        Raises `WrongType` if the key is a CRDT there."""
        core, plane = self._core, self._plane
        wait_s = min(CHECK_S, plane.left(wanted.until) * CHECK_RATIO)
        for peer in plane.nearest(core.homes(key))[:1]:
            with suppress(Unavailable):
                view, _ = await self._forward.read(core, peer, key, "local", NO_PAST, wait_s)
                if view.type != REGISTER and view.exists and core.record(key).value is None:
                    raise WrongType(
                        f"{core.what(key)} is a {view.type}: strong writes are for plain values; "
                        "use its typed handle"
                    )
                return view
        return None

    async def _gather(self, key: str, wanted: UpdateRequest) -> None:
        """Merge the key's state from all reachable owners. Raises `Unavailable` or `WrongType`."""
        await self._forward.gather(self._core, key, wanted.until, wanted.after)
        self._core.refuse_crdt(key, "a strong update")

    def _newer(self, key: str, remote: View | None) -> View | None:
        """Return the write of another level that is newer than the strong record, if any."""
        core = self._core
        if remote is None and core.plane.replica.read(core.name, key) is None:
            return None
        view, record = remote or core.view(key), core.record(key)
        if view.version is None or view.version.actor == GROUP or view.type != REGISTER:
            return None
        differs = view.value != record.value or bool(view.conflict)
        return view if differs and view.stamp > record.stamp else None

    def _report(
        self, key: str, ignored: View | None, value: bytes | None, write: StrongWrite
    ) -> None:
        if ignored is not None and ignored.stamp <= write.stamp:  # a repeated request hides nothing
            written = StrongRecord(write.stamp, value, write.version)
            self._plane.shadowed.report_ignored(self._core.name, key, ignored, written)

    def _refuse_siblings(self, key: str, view: View, done: str) -> None:
        if view.conflict:
            what = self._core.what(key)
            raise Siblings(
                f"{what}: {view.conflict}; put one value before it is {done}",
                [codec.show_value(value, what) for value in view.siblings],
            )
