"""Turns the typed events of an answer into the events of a browser protocol.

Invariant: the same events always give the same frames, with the same message IDs. Any web process
can therefore continue a response by writing it again and skipping what the browser already has.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, cast

from pydantic_ai import messages as native
from pydantic_core import to_jsonable_python

from quorate.hosts.ai import events
from quorate.hosts.ai.events import ChatEvent
from quorate.hosts.ai.public_errors import public_result
from quorate.hosts.ai.values import Approval, Reply
from quorate.hosts.ai.web.protocol import Json, Protocol

Block = native.TextPart | native.ThinkingPart


class Writer:
    """Writes one answer. Each method returns the frames to send, as server-sent events.

    Args:
        protocol: The protocol of the response.
        answer_id: The prefix of the answer's message IDs.
        earlier: Returns the browser's messages up to and including the question.
    """

    def __init__(
        self, protocol: Protocol, answer_id: str, earlier: Callable[[], Awaitable[list[Json]]]
    ) -> None:
        self._protocol, self._stream = protocol, protocol.stream
        self._answer_id, self._earlier = answer_id, earlier
        self._frames: list[str] = []
        self._ids: dict[str, str] = {}
        self._finished: list[ChatEvent] = []
        self._step: list[ChatEvent] = []
        """The events of the current model request and of its tool calls."""
        self._request = ""
        self._block: tuple[str, Block] | None = None
        self._calls: dict[str, str] = {}
        """The tool of each call that has no result yet."""
        self._running: dict[str, str] = {}
        """The progress of each call that the browser shows as running."""
        self.undecided: dict[str, events.ApprovalRequest] = {}
        self.asked: dict[str, bool | None] = {}
        """The decision, if any, on each call that needed approval and has no result yet."""

    async def start(self) -> list[str]:
        await self._send(self._stream.before_stream())
        return self._take()

    async def snapshot(self, *, drops_thinking: bool = False) -> list[str]:
        """Replace what the browser shows with what has been written, if the protocol can."""
        if self._protocol.reset_step() is None:
            await self._snapshot([*self._finished, *self._step], drops_thinking=drops_thinking)
        return self._take()

    async def write(self, event: ChatEvent) -> list[str]:
        if isinstance(event, events.Retraction):
            await self._retract(event.events)
        else:
            if self._starts_step(event):
                await self._end_block()
                await self._send(self._stream.before_response())
                self._finished += self._step
                self._step = []
            await self._show(event)
        return self._take()

    async def pause(self, asks: dict[str, Approval], id_of: Callable[[str], str]) -> list[str]:
        """End with approval requests. `id_of` gives the approval ID of a decided call."""
        await self._end_block()
        waiting = {ask.call_id for ask in asks.values()}
        for call_id, ok in self.asked.items():
            if call_id not in waiting:
                for event in self._protocol.decided(id_of(call_id), call_id, ok):
                    self._add(event)
        for call_id, text in self._running.items():
            self._add(self._protocol.progress(call_id, text or "(not finished)", live=False))
        await self._send(self._protocol.paused(asks))
        return self._take()

    async def finish(self, reply: Reply) -> list[str]:
        await self._end_block()
        if not isinstance(reply.output, str):
            self._add(self._protocol.output(to_jsonable_python(reply.output, fallback=str)))
        async for event in self._stream.after_stream():
            self._protocol.set_finish_reason(event, reply.finish_reason or "stop")
            self._add(event)
        return self._take()

    async def fail(self, text: str | None) -> list[str]:
        """End with an error, or as stopped if `text` is None."""
        await self._end_block()
        for call_id, tool in list(self._calls.items()):
            note = "The answer ended before this call returned."
            await self._result(native.ToolReturnPart(tool, note, call_id, outcome="failed"))
        if text is None:
            await self._send(self._protocol.stopped())
        else:
            await self._send(self._stream.on_error(RuntimeError(text)))
            await self._send(self._stream.after_stream())
        return self._take()

    def _starts_step(self, event: ChatEvent) -> bool:
        if isinstance(event, events.TextDelta | events.ThinkingDelta | events.PartialOutput):
            before, self._request = self._request, event.part.partition(".")[0]
            return before != self._request
        return (
            isinstance(event, events.ToolCall)
            and not self._calls
            and (not self._step or isinstance(self._step[-1], events.ToolResult))
        )

    async def _retract(self, count: int) -> None:
        """Discard the whole step, and then write the part of it that still stands again."""
        await self._end_block()
        step, self._step = self._step, []
        reset = self._protocol.reset_step()
        if reset is None:
            thought = any(isinstance(one, events.ThinkingDelta) for one in step)
            await self._snapshot(self._finished, drops_thinking=thought)
        for one in reset or ():
            self._add(one)
        for event in step[: max(0, len(step) - count)]:
            await self._show(event)

    async def _snapshot(self, shown: Sequence[ChatEvent], *, drops_thinking: bool) -> None:
        own = self._protocol.dump(_messages(shown), f"{self._answer_id}-shown-")
        messages = [*await self._earlier(), *own]
        for event in self._protocol.snapshot(messages, drops_thinking=drops_thinking) or ():
            self._add(event)

    async def _show(self, event: ChatEvent) -> None:
        self._step.append(event)
        if isinstance(event, events.TextDelta | events.ThinkingDelta):
            await self._delta(event)
            return
        await self._end_block()
        match event:
            case events.ToolCall() if event.call_id not in self._calls:
                self._calls[event.call_id], self._running[event.call_id] = event.tool, ""
                call = _call(event)
                await self._handle(native.PartStartEvent(index=0, part=call))
                await self._handle(native.PartEndEvent(index=0, part=call))
                await self._handle(native.FunctionToolCallEvent(call, args_valid=True))
            case events.ToolProgress() if event.call_id in self._calls:
                self._running[event.call_id] = event.text
                self._add(self._protocol.progress(event.call_id, event.text, live=True))
            case events.ToolResult() if event.call_id in self._calls:
                await self._result(_returned(event))
            case events.ApprovalRequest():
                if event.call_id not in self._calls:  # a hidden tool
                    await self._show(events.ToolCall(event.call_id, event.tool, event.args))
                self._running.pop(event.call_id, None)
                self.undecided[event.call_id] = event
                self.asked[event.call_id] = None
            case events.ApprovalDecision():
                self.undecided.pop(event.call_id, None)
                if event.call_id in self.asked:
                    self.asked[event.call_id] = event.ok
                if event.ok and event.args is not None:
                    await self._edit(event.call_id, event.args)
            case events.PartialOutput() if event.output is not None:
                self._add(self._protocol.output(event.output))
            case _:
                pass

    async def _edit(self, call_id: str, args: Json) -> None:
        """Show the arguments that an approval gave a call, if the protocol can."""
        for at, one in enumerate(self._step):
            if isinstance(one, events.ToolCall) and one.call_id == call_id:
                self._step[at] = events.ToolCall(call_id, one.tool, args)
        if self._protocol.reset_step() is None:
            await self._snapshot([*self._finished, *self._step], drops_thinking=False)

    async def _delta(self, event: events.TextDelta | events.ThinkingDelta) -> None:
        if self._block is None or self._block[0] != event.part:
            await self._end_block()
            self._block = event.part, _block(event)
            await self._handle(native.PartStartEvent(index=0, part=self._block[1]))
        elif isinstance(event, events.TextDelta):
            await self._send(self._stream.handle_text_delta(native.TextPartDelta(event.text)))
        else:
            delta = native.ThinkingPartDelta(content_delta=event.text)
            await self._send(self._stream.handle_thinking_delta(delta))

    async def _end_block(self) -> None:
        if self._block is not None:
            await self._handle(native.PartEndEvent(index=0, part=self._block[1]))
            self._block = None

    async def _result(self, part: native.ToolReturnPart) -> None:
        del self._calls[part.tool_call_id]
        for calls in (self.asked, self.undecided, self._running):
            calls.pop(part.tool_call_id, None)
        await self._handle(native.FunctionToolResultEvent(part))

    async def _handle(self, event: native.AgentStreamEvent) -> None:
        await self._send(self._stream.handle_event(event))

    async def _send(self, made: AsyncIterator[Any]) -> None:
        async for event in made:
            self._add(event)

    def _add(self, event: Any) -> None:
        for name in self._protocol.id_fields:
            if random_id := getattr(event, name, None):
                stable = self._ids.setdefault(random_id, f"{self._answer_id}-{len(self._ids)}")
                setattr(event, name, stable)
        self._frames.append(self._stream.encode_event(event))

    def _take(self) -> list[str]:
        frames, self._frames = self._frames, []
        return frames


def _block(event: events.TextDelta | events.ThinkingDelta) -> Block:
    is_text = isinstance(event, events.TextDelta)
    return native.TextPart(event.text) if is_text else native.ThinkingPart(event.text)


def _call(event: events.ToolCall) -> native.ToolCallPart:
    return native.ToolCallPart(event.tool, event.args, event.call_id)


def _returned(event: events.ToolResult) -> native.ToolReturnPart:
    outcome = event.outcome if event.outcome in ("success", "denied") else "failed"
    return native.ToolReturnPart(
        event.tool, public_result(event.content), event.call_id, outcome=cast(Any, outcome)
    )


def _messages(shown: Sequence[ChatEvent]) -> list[native.ModelMessage]:
    """Rebuild Pydantic AI's messages from events."""
    messages: list[native.ModelMessage] = []
    parts: list[Any] = []
    block = ""
    for event in shown:
        if isinstance(event, events.ToolResult):
            messages.append(native.ModelRequest([_returned(event)]))
            parts = []
        elif isinstance(event, events.TextDelta | events.ThinkingDelta | events.ToolCall):
            if not parts:
                messages.append(native.ModelResponse(parts))
            if isinstance(event, events.ToolCall):
                parts.append(_call(event))
            elif parts and block == event.part:
                parts[-1].content += event.text
            else:
                parts.append(_block(event))
            block = getattr(event, "part", "")
    return messages
