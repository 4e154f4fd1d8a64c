"""Streams one answer as server-sent events, from its start or from where a browser left off."""

import asyncio
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import Any, Final

from quorate.core.errors import Cancelled, QuorateError, UsageError
from quorate.hosts.ai import events
from quorate.hosts.ai.chat import Chat
from quorate.hosts.ai.public_errors import public_text
from quorate.hosts.ai.question_ids import digest
from quorate.hosts.ai.values import Approval
from quorate.hosts.ai.web import history
from quorate.hosts.ai.web.protocol import SseId
from quorate.hosts.ai.web.writer import Writer
from quorate.hosts.runs.run import Run

KEEPALIVE_S: Final = 15.0
APPROVAL_POLL_S: Final = 0.2
END: Final = "end"


def hash_of(ask: Approval) -> str:
    """Identify a call. Its ID alone does not, because some models reuse IDs."""
    return digest(ask.call_id, ask.tool, ask.args)


@dataclass
class AnswerResponse:
    """The body of one response."""

    chat: Chat
    run: Run[Any]
    writer: Writer
    start: int
    """The number of events that the browser got before it was asked for approval."""
    skip: int
    """The number of frames of this response that the browser already has."""
    resync: bool
    """Whether the browser may show something else than the first `start` events."""
    _count: int = 0

    async def frames(self) -> AsyncGenerator[str]:
        stream = events.StoredEvents(self.run, 0)
        reading: asyncio.Future[Any] | None = None
        try:
            yield self._numbered(await self.writer.start())
            for _ in range(self.start):
                event: Any = await anext(stream)
                if isinstance(event, events.End):
                    raise UsageError("the ID lies beyond the end of the answer")
                await self.writer.write(event)
            for call in self.writer.renderer.calls.values():
                call.was_asked = call.request is not None
                call.has_interim_output = call.progress is not None
            if self.resync and not self.skip:
                yield "".join(await self.writer.snapshot())
            while True:
                reading = reading or asyncio.ensure_future(anext(stream))
                wait_s = APPROVAL_POLL_S if self.writer.undecided else KEEPALIVE_S
                if not (await asyncio.wait([reading], timeout=wait_s))[0]:
                    asks = await self._waiting(stream.cursor)
                    if asks and not reading.done():
                        yield self._last(await self.writer.pause(asks))
                        return
                    yield ": keepalive\n\n"
                    continue
                event = reading.result()
                reading = None
                if isinstance(event, events.End):
                    yield self._last(await self._ending(event))
                    return
                yield self._numbered(await self.writer.write(event))
        except QuorateError as error:  # no event ID, so the browser can resume
            yield "".join(await self.writer.fail(public_text(error), has_ended=False))
        finally:
            if reading is not None:
                reading.cancel()

    async def _waiting(self, cursor: int) -> dict[str, Approval]:
        """Return the calls that wait for approval, once all of them have been written."""
        shown = self.writer.undecided
        asks = (
            [one for one in await self.chat.approvals() if one.run == self.run.id] if shown else []
        )
        for ask in asks:
            request = shown.get(ask.call_id)
            if request is None or not (request["truncated"] or request["args"] == ask.args):
                return {}
        return {str(SseId(self.run.id, cursor, hash_of(ask))): ask for ask in asks}

    async def _ending(self, end: events.End) -> list[str]:
        if end.reply is not None:
            return await self.writer.finish(end.reply)
        ending = None
        if self.writer.has_last_response:  # a stop does not undo an answer that has been stored
            ending = await history.ending_of(self.chat, self.run.id)
        if end.error is None or isinstance(end.error, Cancelled):
            return await self.writer.fail(None, ending)
        return await self.writer.fail(public_text(end.error), ending)

    def _numbered(self, frames: list[str]) -> str:
        first = self._count + 1
        self._count += len(frames)
        return "".join(
            f"id: {SseId(self.run.id, self.start, str(number))}\n{frame}"
            for number, frame in enumerate(frames, first)
            if number > self.skip
        )

    def _last(self, frames: list[str]) -> str:
        """Only the final frame gets an ID, because a pause may end otherwise when it is resumed."""
        return "".join([*frames[:-1], f"id: {SseId(self.run.id, self.start, END)}\n{frames[-1]}"])
