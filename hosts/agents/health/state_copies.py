"""Copies of agents' states, for their repair after corruption."""

import asyncio
import zlib
from collections import deque
from contextlib import suppress
from itertools import count
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.consistency.replica.states import GROUP
from quorate.consistency.store.visible_state import REGISTER
from quorate.core.errors import CorruptStorage, LimitExceeded
from quorate.core.values import codec
from quorate.core.values.typed.details import EncodedValue
from quorate.hosts.agents.state.buffer import STRONG_WRITES_MAX
from quorate.hosts.agents.state.internal_api import has_strong_value

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.state.agent_state import AgentState


# --------------------------------------------------------------------------------------------------
# The encoding of a copy of an agent's state.
#
# Each copy has a checksum, and one that fails it is ignored. Copies alternate between two keys, so
# one stays intact while the other is written.

PLACES: Final = ("~good/0", "~good/1")
BACKUP_BYTES_MAX: Final = 384 * 1024
KEYS_MAX: Final = 1000
"""These limits let a single turn restore a copy."""
SPARE_WRITES: Final = 20
"""The strong writes that are left for deleting the keys that were created after a copy."""
_VERSION: Final = 1
_CRC_BYTES: Final = 4


class Row(NamedTuple):
    """A plain value."""

    key: str
    strong: bool
    value: bytes


class StateCopy(NamedTuple):
    """One copy of an agent's state."""

    number: int
    """Grows with each backup of the agent."""
    at: float
    """When it was taken, as a Unix timestamp."""
    epoch: int
    rows: list[Row]
    memory: bytes | None
    """The encoded result of `on_checkpoint`, or None if the class does not define it."""


def pack(backup: StateCopy) -> bytes:
    """Encode a copy, with its checksum first."""
    body = codec.dumps([_VERSION, *backup])
    return zlib.crc32(body).to_bytes(_CRC_BYTES, "big") + body


def unpack(data: bytes) -> StateCopy:
    """Decode a copy. Raises `CorruptStorage`."""
    body = data[_CRC_BYTES:]
    if len(data) < _CRC_BYTES or zlib.crc32(body) != int.from_bytes(data[:_CRC_BYTES], "big"):
        raise CorruptStorage("a backup of an agent does not match its checksum")
    try:
        plain: Any = codec.loads(body)
        version, number, at, epoch, rows, memory = plain
        if version != _VERSION:
            raise CorruptStorage(f"a backup of an agent has version {version!r}")
        return StateCopy(number, at, epoch, [Row(*row) for row in rows], memory)
    except (codec.Malformed, TypeError, ValueError) as error:
        raise CorruptStorage(f"a backup of an agent cannot be read: {error}") from error


def newest(found: list[bytes | None]) -> StateCopy | None:
    """Return the newest intact copy, or None."""
    whole: list[StateCopy] = []
    for data in filter(None, found):
        with suppress(CorruptStorage):
            whole.append(unpack(data))
    return max(whole, key=lambda one: one.number, default=None)


def place_of(number: int) -> str:
    """Return the key for the copy with this number. It never overwrites the previous copy."""
    return PLACES[number % len(PLACES)]


# --------------------------------------------------------------------------------------------------
# Copies the states of healthy agents, and restores them after corruption.
#
# Invariants: a copy is taken in the turn that found the state valid. It is restored atomically, in
# one turn before any message. It holds the plain values and the result of `on_checkpoint`. CRDTs
# are not restored, because a merge cannot be reversed. The two latest copies are stored in the
# state itself, so they follow the agent.

AT_ONCE_KEYS: Final = 100
PAGE_KEYS: Final = 1000
REPORTS_KEPT: Final = 1000
Corrupt = (CorruptStorage, codec.Malformed)
"""The errors that indicate unreadable stored data."""


class RestoreReport(NamedTuple):
    """A report that an agent's state was restored from a copy."""

    name: str
    host: str
    epoch: int
    at: float
    """When it was restored, as a Unix timestamp."""
    why: str
    backup_at: float
    """When the copy was taken. Later writes are lost."""
    keys: int
    removed: int
    """The number of keys that were deleted because they were created after the copy."""


class StateCopies:
    """Takes and restores the state copies of one host's agents."""

    def __init__(self, context: AgentContext) -> None:
        self._context = context
        self._group = context.group
        self.reports: deque[RestoreReport] = deque(maxlen=REPORTS_KEPT)
        self._counts = dict.fromkeys(("taken", "too_large", "restored"), 0)

    # --- checking ---------------------------------------------------------------------------------

    async def check(self, activation: Activation) -> str:
        """In a turn, read every plain value and call `check_state`. Returns the problem, or ""."""
        state = activation.state
        numbers = count()
        try:
            async for key in state.keys():
                await state.get_entry(key, level="local")
                if next(numbers) % AT_ONCE_KEYS == 0:
                    await asyncio.sleep(0)
        except Corrupt as error:
            return f"{type(error).__name__}: {error}"
        return await self.ask(activation)

    async def ask(self, activation: Activation) -> str:
        """Call `check_state`, and return the problem, or ""."""
        try:
            return await activation.agent.check_state() or ""
        except Corrupt as error:
            return f"{type(error).__name__}: {error}"

    # --- copying ----------------------------------------------------------------------------------

    async def take(self, activation: Activation) -> None:
        """Add a copy to the current turn's commit, unless the state is too large."""
        state = activation.state
        try:
            rows = await self._rows(state)
        except LimitExceeded:
            self._counts["too_large"] += 1
            return
        memory = None
        if "on_checkpoint" in activation.cls.overrides:
            memory = codec.encode_value(await activation.agent.on_checkpoint())
        last = newest([await state.read_hidden(place) for place in PLACES])
        number = 1 if last is None else last.number + 1
        data = pack(StateCopy(number, self._group.clock.wall(), activation.epoch, rows, memory))
        if len(data) > BACKUP_BYTES_MAX:
            self._counts["too_large"] += 1
            return
        await state.write_hidden(place_of(number), data)
        self._counts["taken"] += 1

    async def _rows(self, state: AgentState) -> list[Row]:
        """Read all plain values. Raises `LimitExceeded`."""
        keys = await state.keys(limit=KEYS_MAX + 1)
        rows: list[Row] = []
        strong = 0
        for number, key in enumerate(keys):
            entry = await state.get_entry(key, level="local")
            if entry.type == REGISTER and (data := await state.read_hidden(key)) is not None:
                is_strong = entry.version is not None and entry.version.actor == GROUP
                strong += is_strong
                rows.append(Row(key, is_strong, data))
            if number % AT_ONCE_KEYS == 0:
                await asyncio.sleep(0)
        if len(keys) > KEYS_MAX or strong > STRONG_WRITES_MAX - SPARE_WRITES:
            raise LimitExceeded("the state has more keys than one turn can restore")
        return rows

    # --- restoring --------------------------------------------------------------------------------

    async def restore(self, activation: Activation, why: str) -> None:
        """Restore the newest intact copy, in a turn before all others.

        Raises `CorruptStorage` if the state stays corrupted, because there is no copy or it is
        invalid too.
        """
        agent = activation.agent
        state = activation.state
        last = newest([await state.read_hidden(place) for place in PLACES])
        if last is None:
            if still := await self.check(activation):
                raise CorruptStorage(f"the state is corrupted ({still}), and there is no backup")
            return
        removed = await self._put_back(state, last)
        if last.memory is not None and "on_restore" in activation.cls.overrides:
            await agent.on_restore(codec.decode_value(last.memory))
        if still := await self.check(activation):
            raise CorruptStorage(f"the backup is corrupted too: {still}")
        self._counts["restored"] += 1
        now = self._group.clock.wall()
        self.reports.append(
            RestoreReport(
                activation.name,
                self._context.host_id,
                activation.epoch,
                now,
                why,
                last.at,
                len(last.rows),
                removed,
            )
        )
        self._context.on_problem(
            f"agent {activation.name!r}: its state was corrupted ({why}); it was restored from a "
            f"copy taken {now - last.at:.0f} s ago"
        )

    async def _put_back(self, state: Any, last: StateCopy) -> int:
        """Write the copy's values, and return the number of other keys that were deleted."""
        kept = {row.key for row in last.rows}
        removed = 0
        for key in await state.keys(limit=KEYS_MAX + PAGE_KEYS):
            level = "" if key in kept else await self._plane_of(state, key)
            if level:
                await state.delete(key, consistency=level)
                removed += 1
        for number, row in enumerate(last.rows):
            value = EncodedValue(row.value)
            await state.put(row.key, value, consistency="strong" if row.strong else "eventual")
            if number % AT_ONCE_KEYS == 0:
                await asyncio.sleep(0)
        return removed

    async def _plane_of(self, state: Any, key: str) -> str:
        """Return the level at which to delete a plain value, or "" for a CRDT."""
        try:
            if (await state.get_entry(key, level="local")).type != REGISTER:
                return ""
        except Corrupt:
            return "strong"
        return "strong" if has_strong_value(state, key) else "eventual"

    def statistics(self) -> dict[str, int]:
        return {f"backups_{name}_total": total for name, total in self._counts.items()}
