"""Writes an answer to a browser while it is being produced, and takes back what was retracted.

The frames depend only on the answer's events. Any web process can therefore continue a response by
writing it again and skipping what the browser already has.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from quorate.hosts.agents.model.durable import TakenBack
from quorate.hosts.ai.answer_view import PageBudget, ending_event, output_events
from quorate.hosts.ai.partial_answer import FAILED, STOPPED
from quorate.hosts.ai.stored_events import Stored, page_form
from quorate.hosts.ai.values import Approval, Reply
from quorate.hosts.ai.web.protocol import Json, Protocol
from quorate.hosts.ai.web.renderer import Renderer

NO_EVENT: Final = ": \n\n"
"""A comment in place of a frame, so that frames have the same numbers in every response."""
Earlier = Callable[[], Awaitable[tuple[list[Json], bool]]]
"""Returns the messages up to and including the question, and whether the browser has sent them."""


def _has_thinking(messages: list[Json]) -> bool:
    return any(message["role"] == "reasoning" for message in messages)


class Writer:
    """Writes one answer. Each method returns the frames to send, as server-sent events."""

    def __init__(self, new_protocol: Callable[[], Protocol], run: str, earlier: Earlier) -> None:
        self._new_protocol = new_protocol
        self._run = run
        self._earlier = earlier
        self._pieces: list[Stored] = []
        """The stored events that have not been retracted."""
        self._budget = PageBudget()
        self._sent = 0
        self._has_dropped_thinking = False
        self.renderer = Renderer(new_protocol(), run)

    @property
    def undecided(self) -> dict[str, Stored]:
        """The approval requests without a decision, by the ID of the call."""
        calls = self.renderer.calls.items()
        return {id_: call.request for id_, call in calls if call.request and not call.is_decided}

    @property
    def has_last_response(self) -> bool:
        """Whether the model has completed the answer, so that the chat may have stored it."""
        return any(page_form(piece)["kind"] == "metadata" for piece in self._pieces)

    async def start(self) -> list[str]:
        await self.renderer.start()
        return self._take()

    async def snapshot(self, end: int | None = None, *, drops_thinking: bool = False) -> list[str]:
        """Make the browser show the frames up to `end`, if the protocol has snapshots."""
        protocol = self.renderer.protocol
        if protocol.reset_step() is not None:
            return []
        earlier, is_known = await self._earlier()
        messages = [*earlier, *protocol.messages(self.renderer.frames[:end])]
        # A client leaves a known message in its place, and appends the others.
        has_thinking = _has_thinking(messages)
        cleared = NO_EVENT if is_known else protocol.snapshot([], drops_thinking=has_thinking)
        return [cleared, protocol.snapshot(messages, drops_thinking=drops_thinking)]

    async def write(self, piece: Stored | TakenBack) -> list[str]:
        if isinstance(piece, TakenBack):
            return await self._retract(piece.pieces)
        self._pieces.append(piece)
        await self.renderer.render(self._budget.shown(piece))
        return await self._corrected(is_last=False)

    async def _corrected(self, *, is_last: bool = True) -> list[str]:
        """Take the new frames, with a snapshot for what the events of AG-UI cannot say.

        Those are the new arguments of a call, the `error` of a result, and the removal of the
        placeholder for reasoning that was taken back.
        """
        renderer = self.renderer
        frames = self._take()
        is_due = is_last and (renderer.has_failed_call or self._has_dropped_thinking)
        if is_due or renderer.has_corrected:
            renderer.has_corrected = False
            frames += await self.snapshot()
        return frames

    async def _retract(self, count: int) -> list[str]:
        """Discard the whole step, and then write the part of it that still stands again."""
        old = self.renderer
        await old.abandon()
        frames = self._take()
        del self._pieces[-count:]
        self._budget = PageBudget()
        self.renderer = Renderer(self._new_protocol(), self._run)
        await self.renderer.start(map(self._budget.shown, self._pieces))
        if self.renderer.steps < old.steps:  # the browser keeps the start of the step
            await self.renderer.start_step()
        self._sent = self.renderer.step_start
        if (reset := old.protocol.reset_step()) is not None:
            frames += map(old.protocol.frame, reset)
        else:
            drops_thinking = _has_thinking(old.protocol.messages(old.frames[old.step_start :]))
            self._has_dropped_thinking |= drops_thinking
            frames += await self.snapshot(self._sent, drops_thinking=drops_thinking)
        return frames + self._take()

    async def pause(self, asks: dict[str, Approval]) -> list[str]:
        """End with approval requests, given by their IDs."""
        renderer = self.renderer
        protocol = self.renderer.protocol
        await renderer.end_block()
        waiting = {ask.call_id for ask in asks.values()}
        for call_id, call in renderer.calls.items():
            if call.request and call_id not in waiting and not call.was_asked:
                renderer.add(*renderer.decision_events(call, None))
            elif call.progress is not None:
                text = call.progress or "(not finished)"
                renderer.add(protocol.progress(call.id, text, live=False))
        frames = await self._corrected()
        shown = {
            id_: ask._replace(call_id=renderer.calls[ask.call_id].id) for id_, ask in asks.items()
        }
        await renderer.send(protocol.paused(shown))
        return frames + self._take()

    async def finish(self, reply: Reply) -> list[str]:
        renderer = self.renderer
        await renderer.close()
        for event in output_events(reply.output):
            await renderer.render(event)
        frames = await self._corrected()
        async for event in renderer.protocol.stream.after_stream():
            renderer.protocol.set_finish_reason(event, reply.finish_reason or "stop")
            renderer.add(event)
        return frames + self._take()

    async def fail(
        self, text: str | None, ending: list[Stored] | None = None, *, has_ended: bool = True
    ) -> list[str]:
        """End with an error, or as stopped if `text` is None.

        Args:
            ending: The last events of the stored exchange, if they are known.
            has_ended: False if only this response has failed, and the answer goes on.
        """
        renderer = self.renderer
        stream = self.renderer.protocol.stream
        if has_ended and ending is None:
            # The last event may tell how the stored exchange says that the answer has ended.
            last = page_form(self._pieces[-1]) if self._pieces else {}
            mark = last["description"] if last.get("kind") == "mark" else ""
            ending = [ending_event(mark or (FAILED if text else STOPPED))]
        for event in ending or ():
            await renderer.render(event)
        await renderer.close()
        frames = await self._corrected() if has_ended else []
        if text is None:
            await renderer.send(renderer.protocol.stopped())
        else:
            await renderer.send(stream.on_error(RuntimeError(text)))
            await renderer.send(stream.after_stream())
        return frames + self._take()

    def _take(self) -> list[str]:
        frames = self.renderer.frames[self._sent :]
        self._sent = len(self.renderer.frames)
        return frames
