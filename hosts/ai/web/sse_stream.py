"""Streams one answer as server-sent events, from its start or from where a browser left off."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple, Self
from urllib.parse import quote, unquote

from quorate.core.errors import Cancelled, QuorateError, UsageError
from quorate.hosts.agents.runs.run import Run
from quorate.hosts.ai import events
from quorate.hosts.ai.chat import Chat
from quorate.hosts.ai.public_errors import public_text
from quorate.hosts.ai.question_ids import digest
from quorate.hosts.ai.values import Approval
from quorate.hosts.ai.web.writer import Writer

KEEPALIVE_S: Final = 15.0
APPROVAL_POLL_S: Final = 0.2
MARK_CHARS_MAX: Final = 1000
END: Final = "end"


class SseId(NamedTuple):
    """A place in an answer, which the browser gets as an event ID or an approval ID."""

    run: str
    start: int = 0
    """The number of the answer's events that earlier responses covered."""
    detail: str = "0"
    """In an event ID, the number of frames sent, or `END`. In an approval ID, the call's hash."""

    def __str__(self) -> str:
        return f"{self.start}:{self.detail}:{quote(self.run, safe='')}"

    @classmethod
    def parse(cls, text: str) -> Self:
        match text.split(":") if len(text) <= MARK_CHARS_MAX else None:
            case [start, detail, run] if start.isdecimal() and len(start + detail) < 50 and run:
                return cls(unquote(run), int(start), detail)
            case _:
                raise UsageError(f"{text!r:.80} is not an ID that this server sent")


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
        stream = events.events_of(self.run)
        reading: asyncio.Future[events.ChatEvent] | None = None
        try:
            yield self._numbered(await self.writer.start())
            for _ in range(self.start):
                event = await anext(stream)
                if isinstance(event, events.End):
                    raise UsageError("the ID lies beyond the end of the answer")
                await self.writer.write(event)
            self.writer.asked.clear()  # the browser has had these requests
            if self.resync and not self.skip:
                yield "".join(await self.writer.snapshot())
            while True:
                reading = reading or asyncio.ensure_future(anext(stream))
                wait_s = APPROVAL_POLL_S if self.writer.undecided else KEEPALIVE_S
                if not (await asyncio.wait([reading], timeout=wait_s))[0]:
                    asks = await self._waiting(stream.cursor)
                    if asks and not reading.done():
                        id_of = partial(self._decided_id, stream.cursor)
                        yield self._last(await self.writer.pause(asks, id_of))
                        return
                    yield ": keepalive\n\n"
                    continue
                event, reading = reading.result(), None
                if isinstance(event, events.End):
                    yield self._last(await self._ending(event))
                    return
                yield self._numbered(await self.writer.write(event))
        except QuorateError as error:  # no event ID, so the browser can resume
            yield "".join(await self.writer.fail(public_text(error)))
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
            if request is None or not (request.truncated or request.args == ask.args):
                return {}
        return {str(SseId(self.run.id, cursor, hash_of(ask))): ask for ask in asks}

    def _decided_id(self, cursor: int, call_id: str) -> str:
        """Return an approval ID that matches no waiting call."""
        return str(SseId(self.run.id, cursor, digest(call_id)))

    async def _ending(self, end: events.End) -> list[str]:
        if end.reply is not None:
            return await self.writer.finish(end.reply)
        if end.error is None or isinstance(end.error, Cancelled):
            return await self.writer.fail(None)
        return await self.writer.fail(public_text(end.error))

    def _numbered(self, frames: list[str]) -> str:
        first, self._count = self._count + 1, self._count + len(frames)
        return "".join(
            f"id: {SseId(self.run.id, self.start, str(number))}\n{frame}"
            for number, frame in enumerate(frames, first)
            if number > self.skip
        )

    def _last(self, frames: list[str]) -> str:
        """Only the final frame gets an ID, because a pause may end otherwise when it is resumed."""
        return "".join([*frames[:-1], f"id: {SseId(self.run.id, self.start, END)}\n{frames[-1]}"])
