"""Keeps a chat's state below `state_bytes_max`, by deleting what the conversation no longer has.

The log is compacted by reference: a base lists the events that are still entries, and replaces all
events up to its version. The other events are then deleted, a batch in each turn.

Invariant: room is made only before an answer reads the log, while no other answer has read it.
"""

from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import LimitExceeded
from quorate.hosts.agents.state.internal_api import delete_events, size_after_turn
from quorate.hosts.ai.conversation import Conversation, Entry
from quorate.hosts.ai.files import FILES
from quorate.hosts.ai.transcript import BASE, LOG, Transcript

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation

UNSWEPT: Final = "chat.unswept"
"""Holds the ranges [first, last] of events that the base has replaced, until they are deleted."""
DELETES_MAX: Final = 5000
"""For the events of one turn, and again for its files."""
EXCHANGE_BYTES_MAX: Final = 995_000
SPARE_BYTES_MAX: Final = 1 << 20
"""For the pending questions, the approvals and the notes."""


class Room:
    """The free space in the state of one chat."""

    def __init__(self, activation: Activation, transcript: Transcript) -> None:
        self._name = activation.name
        self._state = activation.state
        self._transcript = transcript
        self.bytes_max: int = activation.cls.cls.state_bytes_max
        self.context_bytes_max = self.bytes_max // 4
        self.exchange_bytes_max = min(EXCHANGE_BYTES_MAX, self.bytes_max // 4)
        reserved = self.exchange_bytes_max + min(SPARE_BYTES_MAX, self.bytes_max // 8)
        self.usable_bytes = self.bytes_max - reserved

    async def missing_bytes(self, files_bytes: int) -> int:
        """In a turn: return what must be freed for an answer whose question has such files."""
        return max(0, await size_after_turn(self._state) + files_bytes - self.usable_bytes)

    async def refuse_if_full(self, files_bytes: int) -> None:
        """In a turn: raise `LimitExceeded` if messages leave no room for such an answer."""
        if await self.missing_bytes(files_bytes) and (await self._transcript.read()).entries:
            raise self.full_error()

    def full_error(self) -> LimitExceeded:
        return LimitExceeded(
            f"chat {self._name!r} would be larger than {self.bytes_max} bytes (state_bytes_max): "
            "make room with `await chat.delete_oldest()`"
        )

    async def free(self) -> bool:
        """In a turn: delete some unused events or files. Return False if none is left."""
        if await self._sweep():
            return True
        conversation = await self._transcript.read()
        if unused := await self._unused_files(conversation.entries):
            return await self._delete(unused)
        return conversation.has_garbage() and await self._rebase(conversation, 0)

    async def compact(self, conversation: Conversation, forgotten: int) -> None:
        """In a turn: delete the first `forgotten` entries, and what no other entry needs."""
        await self._rebase(conversation, forgotten)
        await self._delete(await self._unused_files(conversation.entries[forgotten:]))

    async def _unused_files(self, entries: list[Entry]) -> list[str]:
        used = {key for entry in entries for file in entry.files for key in file.part_keys()}
        return [key async for key in self._state.keys(FILES) if key not in used]

    async def erase(self) -> bool:
        """In a turn: take one step towards an empty state. Return False if none is left."""
        if await self._sweep():
            return True
        old = await self._transcript.read()
        empty = Conversation()
        empty.version = old.version
        empty.stored = old.stored
        if old.stored or old.base(0) != empty.base(0):
            return await self._rebase(empty, 0)
        keys = [key for key in await self._state.keys(limit=DELETES_MAX) if key != BASE]
        return bool(keys) and await self._delete(keys)

    async def _delete(self, keys: list[str]) -> bool:
        for key in keys[:DELETES_MAX]:
            await self._state.delete(key, consistency="strong")
        return True

    async def _rebase(self, conversation: Conversation, forgotten: int) -> bool:
        base = conversation.base(forgotten)
        kept = {number for first, last, _ in base["kept"] for number in range(first, last + 1)}
        unswept: list[list[int]] = await self._state.get(UNSWEPT, default=[])
        for number in sorted(conversation.stored - kept):
            if unswept and unswept[-1][1] == number - 1:
                unswept[-1][1] = number
            else:
                unswept.append([number, number])
        await self._state.put(BASE, base, consistency="strong")
        await self._state.put(UNSWEPT, unswept, consistency="strong")
        await self._sweep()  # in this turn, because a full state cannot grow
        return True

    async def _sweep(self) -> bool:
        ranges: list[Any] = [list(one) for one in await self._state.get(UNSWEPT, default=[])]
        numbers: list[int] = []
        while ranges and len(numbers) < DELETES_MAX:
            numbers.append(ranges[0][0])
            ranges[0][0] += 1
            if ranges[0][0] > ranges[0][1]:
                del ranges[0]
        if numbers:
            delete_events(self._state, LOG, numbers)
            await self._state.put(UNSWEPT, ranges, consistency="strong")
        return bool(numbers)
