"""Stores a chat's conversation: an event log, and the draft of an answer that is not complete.

Invariants: at most one draft is stored. It moves to the log before any other exchange, cut or
draft is written, unless that one contains all its tool calls.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from pydantic_ai.messages import ModelMessage

from quorate.core.calls.caller import unrecorded
from quorate.core.calls.retry import Retry
from quorate.core.errors import Fenced, Unavailable, Unreadable
from quorate.core.system.tasks import resolve
from quorate.hosts.ai import files
from quorate.hosts.ai.conversation import Conversation, Event, replaces

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation

LOG: Final = "conversation"
BASE: Final = "chat.base"
"""Holds `Conversation.base`, once the log has been compacted."""
DRAFT: Final = "chat.draft"
"""Holds [run ID, event]."""
SKIPPED: Final = "chat.skipped"
"""Holds [runs ahead, event] for each question that was stopped while it waited, in order."""
PAGE_EVENTS: Final = 20
RESTORED_ENTRIES: Final = 100
"""The entries of a base that are decoded in one turn of the loop."""
PATIENT: Final = Retry(1000, delay_max=1, on=Unavailable)
"""Retries through elections, so that a leader change does not fail an answer."""
ATTEMPTS_MAX: Final = 1000
BACKOFF_S: Final = 0.5


class Transcript:
    """The stored conversation of one chat. `pending_runs()` lists the runs that are answering."""

    def __init__(
        self, activation: Activation, pending_runs: Callable[[], Awaitable[list[str]]]
    ) -> None:
        self._activation = activation
        self._pending_runs = pending_runs
        self._known = Conversation()
        self._base: Any = None
        """The base from which `_known` was built."""

    async def read(self, version: int | None = None) -> Conversation:
        """Return the log at a version, by default the latest, but not before its base.

        Do not call it after `append` in the same turn, which may yet be rolled back.
        """
        while True:
            base = await self._get(BASE)
            known = self._known
            if base != self._base or (version is not None and known.version > version):
                known = await self._start(base)
            if known is not None and (version is None or known.version < version):
                async for number, event in self._events(known.version + 1, version):
                    if number == known.version + 1:
                        known.apply(event)
                if version is not None and known.version > version:  # another reader went on
                    continue
            if base != await self._get(BASE):
                continue  # compacted meanwhile
            if known is None:
                raise Unreadable(f"chat {self._activation.name!r}: events are missing", b"")
            if base != self._base:
                self._known = known
                self._base = base
            return known.copy()

    async def _get(self, key: str) -> Any:
        with unrecorded():  # a replay needs the present base, and a file is stored already
            return await PATIENT.call(self._activation.state.get, key)

    async def _start(self, base: Any) -> Conversation | None:
        """Return the conversation at the base, or None if events of it have been deleted."""
        if base is None:
            return Conversation()
        ranges = [(first, last) for first, last, _ in base["kept"] if last]
        events = {n: one for a, b in ranges async for n, one in self._events(a or 1, b)}
        conversation = Conversation()
        try:
            for place in conversation.restore(base, events):
                if (place + 1) % RESTORED_ENTRIES == 0:
                    await asyncio.sleep(0)
        except KeyError:
            return None
        return conversation

    async def _events(self, first: int, last: int | None) -> AsyncIterator[tuple[int, Event]]:
        log = self._activation.state.events(LOG, consistency="strong")
        read = partial(log.read, level="linearizable", limit=PAGE_EVENTS)
        while last is None or first <= last:
            with unrecorded():  # or an answer's run would record the whole conversation
                events = await PATIENT.call(read, first, last)
            for event in events:
                yield event.number, event.value
            if len(events) < PAGE_EVENTS:
                break
            first = events[-1].number + 1
            await asyncio.sleep(0)

    async def parts(self, messages: Sequence[ModelMessage]) -> dict[str, bytes]:
        """Return the stored parts of the files that the messages refer to, by key."""
        keys = [key for file in files.references(messages) for key in file.part_keys()]
        found = {key: await self._get(key) for key in keys}
        return {key: data for key, data in found.items() if data is not None}

    async def store_parts(self, parts: Mapping[str, bytes]) -> None:
        """In a turn: store parts of files."""
        for key, data in parts.items():
            await self._activation.state.put(key, data, consistency="strong")

    async def visible(self) -> Conversation:
        """Return the latest conversation, including the draft of an answer that has ended."""
        drafts = [await self._ended_draft(), *(await self._skipped())[0]]
        conversation = await self.read()
        for draft in drafts:
            if draft is not None and not conversation.has(draft):
                conversation.apply(draft)
        return conversation

    async def append(self, event: Event) -> int:
        """In a turn: append an event, and return the new version."""
        log = self._activation.state.events(LOG, consistency="strong")
        return (await log.append(event)).event.number

    def save_draft(
        self, run: str, event_of: Callable[[], Event]
    ) -> asyncio.Future[BaseException | None]:
        """Queue a turn that stores `event_of()` as the draft; see `in_turn` for the result."""
        return in_turn(self._activation, "save draft", lambda: self._put_draft(run, event_of()))

    async def _put_draft(self, run: str, event: Event) -> None:
        await self.clear_draft(event)
        await self._activation.state.put(DRAFT, [run, event], consistency="strong")

    async def close_draft(
        self, run: str, event_of: Callable[[Event | None], Event], replaced_key: str | None
    ) -> None:
        """In a turn: store the exchange of an answer that ends early, given its saved draft.

        Nothing is stored if the question with `replaced_key` has not been removed yet.
        """
        state = self._activation.state
        pending = await self._pending_runs()
        if run not in pending or (replaced_key and (await self.visible()).find(replaced_key)):
            return
        draft = await state.get(DRAFT)
        skipped = await state.get(SKIPPED, default=[])
        if draft and draft[0] == run:
            await self._put_draft(run, event_of(draft[1]))
        elif (ahead := pending[: pending.index(run)]) or skipped:
            earlier = [item for item in skipped if run not in item[0]]
            skipped = [*earlier, [ahead, event_of(None)], *skipped[len(earlier) :]]
            await state.put(SKIPPED, skipped, consistency="strong")
        else:
            await self._put_draft(run, event_of(None))

    async def _skipped(self) -> tuple[list[Event], list[Any]]:
        """Return the skipped questions that no open answer precedes, and the other items."""
        skipped = await self._activation.state.get(SKIPPED, default=[])
        pending = set(await self._pending_runs() if skipped else ())
        due = [event for ahead, event in skipped if pending.isdisjoint(ahead)]
        return due, [item for item in skipped if not pending.isdisjoint(item[0])]

    async def clear_draft(self, successor: Event | None = None) -> int | None:
        """In a turn: move the draft to the log, or drop it if `successor` or the log contains it.

        Returns:
            The new version of the log, or None if nothing was appended.
        """
        state = self._activation.state
        if (draft := await state.get(DRAFT)) is None:
            return None
        await state.delete(DRAFT, consistency="strong")
        if (successor and replaces(successor, draft[1])) or (await self.read()).has(draft[1]):
            return None
        return await self.append(draft[1])

    async def settle(self) -> int:
        """In a turn: move the drafts of ended answers to the log, and return the log's version."""
        due, waiting = await self._skipped()
        version = await self.clear_draft() if await self._ended_draft() else None
        for event in due:
            version = await self.append(event)
        if due:
            await self._activation.state.put(SKIPPED, waiting, consistency="strong")
        return version or (await self.read()).version

    async def settle_from_step(self) -> int:
        """Like `settle`, for a step that is not a turn."""
        if error := await in_turn(self._activation, "settle draft", self.settle):
            raise error
        return (await self.read()).version

    async def _ended_draft(self) -> Event | None:
        draft = await self._activation.state.get(DRAFT)
        return None if draft is None or draft[0] in await self._pending_runs() else draft[1]


def in_turn(
    activation: Activation, label: str, work: Callable[[], Awaitable[object]]
) -> asyncio.Future[BaseException | None]:
    """Queue idempotent `work` as a turn, and retry it while the cluster is unavailable.

    Returns:
        A future for the error, or for None once the turn has committed. The work goes on if the
        future is cancelled or never awaited.
    """
    context = activation.host.context
    ended: asyncio.Future[BaseException | None] = context.loop.create_future()
    attempts = 0
    began = False

    async def turn(_: object) -> None:
        nonlocal began
        await activation.state.settled()
        began = True
        await work()

    def post() -> None:
        nonlocal attempts, began
        attempts += 1
        began = False
        try:
            activation.post(turn, label=label, done=on_end)
        except Fenced as error:
            on_end(error)

    def on_end(error: BaseException | None) -> None:
        transient = error is not None and (not began or isinstance(error, Unavailable))
        if transient and activation.alive and attempts < ATTEMPTS_MAX:
            context.group.scheduler.call_later(BACKOFF_S, post)
        else:
            resolve(ended, error)

    post()
    return ended
