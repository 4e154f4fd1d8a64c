"""The short path of the common updates: no session, no request ID and the default durability.

Each call either does exactly what `Writes` would do, or returns None before it has changed
anything. The caller then takes the general path, which also reports all invalid options.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any, Final

from quorate.consistency.replica.states import GROUP, CrdtState
from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.levels import UpdateLevel
from quorate.consistency.store.receipts import Receipt, new_past, new_receipt, new_version
from quorate.consistency.strong_plane import raise_refusal
from quorate.core.machine.results import FAILED

OPTION_NAMES: Final = frozenset(("consistency", "timeout"))
"""The only options that a direct update may have."""
_CRDT_LEVELS: Final = ("crdt", "eventual", "session")


class DirectWrites:
    """The direct updates of one store on one host. The store's definition must be agreed."""

    def __init__(self, core: Keyspace) -> None:
        self._core = core
        self._name = core.name
        self._plane = plane = core.plane
        self._group = plane.group
        self._replica = plane.replica
        self._writer = plane.replica.writer
        self._monotonic = plane.clock.monotonic
        self._holders: tuple[int, tuple[str, ...]] = 0, ()
        """A log index, and the hosts known to have it. The writes of one entry share them."""

    def put(
        self, key: str, value: bytes, level: Any, timeout: float | None
    ) -> Awaitable[Receipt] | None:
        """Start to write an encoded value. The caller must await the result at once."""
        core = self._core
        if not core.whole and not core.is_home(key):
            return None
        self._plane.check()
        seconds = self._group.seconds(timeout)
        if level == "strong":
            state = self._replica.read(self._name, key)
            if isinstance(state, CrdtState) or self._plane.world.cut_off():
                return None
            return self._put_strongly(key, value, 0 if state is None else state.stamp, seconds)
        if level not in ("eventual", "session") or self._writer.before_first_update is not None:
            return None
        update = self._replica.put(self._name, key, value, floor=core.floor(key))
        return self._durable(update[2], update[3], level, seconds)

    def operate(
        self, key: str, kind: str, op: str, args: list[Any], level: Any, timeout: float | None
    ) -> Awaitable[Receipt] | None:
        """Start a CRDT operation. The caller must await the result at once."""
        core = self._core
        if not core.whole and not core.is_home(key):
            return None
        if level not in _CRDT_LEVELS or self._writer.before_first_update is not None:
            return None
        self._plane.check()
        seconds = self._group.seconds(timeout)
        floor = core.floor(key)
        if floor:
            core.refuse_strong(key, kind)
        update = self._replica.operate(self._name, key, kind, op, args, floor=floor)
        return self._durable(update[2], update[3], level, seconds)

    async def _durable(self, seq: int, stamp: int, level: UpdateLevel, seconds: float) -> Receipt:
        """Wait until the update is on this host's disk, and return its receipt."""
        plane, actor = self._plane, self._writer.actor
        await plane.durable.wait(seq, self._monotonic() + seconds)
        version, past = new_version((actor, seq, stamp)), new_past(({actor: seq}, 0, stamp))
        return new_receipt(
            (level, level, version, None, None, plane.me, True, plane.epoch, past, plane.keyring)
        )

    async def _put_strongly(self, key: str, value: bytes, floor: int, seconds: float) -> Receipt:
        plane = self._plane
        index, term, answer = await plane.strong.propose(self._name, key, value, floor, -1, seconds)
        if answer[0] == FAILED:
            raise_refusal(self._name, key, answer)
        if self._holders[0] != index:
            self._holders = index, plane.world.strong_holders(index)
        _, count, stamp = answer
        version, past = new_version((GROUP, count, stamp)), new_past(({}, index, stamp))
        holders, keyring = self._holders[1], plane.keyring
        return new_receipt(
            ("strong", "strong", version, term, index, holders, True, plane.epoch, past, keyring)
        )
