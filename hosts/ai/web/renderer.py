"""Turns the events of an answer into the frames of a browser protocol, through its adapter.

Both the live stream and the stored conversation use it. Invariant: the same events always give the
same frames, with the same IDs, and joining the deltas of a block changes only the frames of those.
"""

from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, cast

from pydantic import TypeAdapter
from pydantic_ai import messages as native
from pydantic_core import from_json, to_json

from quorate.core.structures.type_guards import as_dict
from quorate.hosts.ai.public_errors import public_result
from quorate.hosts.ai.question_ids import digest
from quorate.hosts.ai.stored_events import NO_RESULT, Stored
from quorate.hosts.ai.web.protocol import Protocol, SseId

_TEXT_PART: Final = TypeAdapter(native.TextPart)


@dataclass
class OpenCall:
    """A tool call that has no result yet."""

    id: str
    """Its ID in the browser."""
    tool: str
    streamed: list[str] | None
    """The deltas of its arguments, until it is complete."""
    is_native: bool = False
    progress: str | None = None
    """Its text so far, while the browser shows it as running."""
    request: Stored | None = None
    """The event of its approval request, until the browser has been told of the decision."""
    is_decided: bool = False
    was_asked: bool = False
    """Whether an earlier response has sent its approval request."""
    has_interim_output: bool = False
    """Whether an earlier response has ended while it was running."""


class Renderer:
    """Renders one answer.

    Attributes:
        frames: The server-sent events so far.
        step_start: The index of the first frame within the current step.
        has_corrected: Whether a call's arguments were sent again, because they have changed.
        has_failed_call: Whether the result of a call is an error.
    """

    def __init__(self, protocol: Protocol, run: str) -> None:
        self.protocol = protocol
        self.frames: list[str] = []
        self.steps = 0
        self.step_start = 0
        self.has_corrected = False
        self.has_failed_call = False
        self.calls: dict[str, OpenCall] = {}
        self._stream = protocol.stream
        self._run = run
        self._ids: dict[str, str] = {}
        self._call_steps: dict[str, int] = {}
        """The last step in which each ID of a call was used."""
        self._call_count = 0
        self._decisions = 0
        self._request = ""
        self._last_kind = ""
        """The kind of the last event in this step that has changed the message."""
        self._block: Stored | None = None
        """The open text, reasoning or structured output."""

    async def start(self, events: Iterable[Stored] = ()) -> None:
        """Begin the answer, and render these events."""
        await self.send(self._stream.before_stream())
        for event in events:
            await self.render(event)

    async def start_step(self) -> None:
        """Begin a step, unless the current one is still empty."""
        if self._last_kind or not self.steps:
            await self.close()
            await self.send(self._stream.before_response())
            self.steps += 1
            self.step_start = len(self.frames)
            self._last_kind = ""

    async def render(self, event: Stored) -> None:
        """Render an event in the form that `PageBudget.shown` returns."""
        kind = event["kind"]
        call_id = event.get("call_id", "")
        if kind == "mark":  # the answer may yet be retried
            return
        request = event.get("part", "").partition(".")[0] or self._request
        is_next_call = kind == "tool_call" and not self.calls and self._last_kind == "tool_result"
        if request != self._request or is_next_call or kind == "ending" or not self.steps:
            await self.start_step()
        self._request = request
        if kind != "tool_progress":
            self._last_kind = kind
        if kind in ("text", "thinking", "partial_output"):
            await self._delta(event)
            return
        if kind == "citations" and self._block is not None:
            self._block["details"] = event.get("details", {})
            return
        await self.end_block()
        call = self.calls.get(call_id)
        match kind:
            case "args" if event["delta"]:
                await self._args(event, call)
            case "tool_call" if call is None or call.streamed is not None:
                await self._call(event, call)
            case "tool_progress" if call:
                call.progress = event["text"]
                self.add(self.protocol.progress(call.id, event["text"], live=True))
            case "tool_result" if call:
                await self._result(event, call)
            case "approval_request":
                call = call or await self._call(event, None)  # a hidden tool
                call.progress = None
                call.request = event
                if call.has_interim_output:  # a denial would leave it there
                    await self._make_available(
                        native.ToolCallPart(call.tool, event["args"], call.id)
                    )
            case "approval_decision" if call:
                await self._decision(event, call)
            case "file" if "url" in event:
                file = native.FilePart(native.BinaryContent.from_data_uri(event["url"]))
                await self.send(self._stream.handle_file(file))
            case "file" | "ending":
                await self._delta({"kind": "text", "part": "", "text": event["description"]})
                await self.end_block()
            case "output" if "output" in event:
                self.add(self.protocol.output(event["output"]))
            case "metadata" if "metadata" in event:
                self.add(*self.protocol.metadata(event["metadata"]))
            case _:
                pass

    async def close(self) -> None:
        """End the open block, and fail the calls that will get no result."""
        await self.end_block()
        for call_id, call in list(self.calls.items()):
            await self._result(
                {"call_id": call_id, "content": NO_RESULT, "outcome": "failed"}, call
            )

    async def abandon(self) -> None:
        """End what is still streaming, in a step that the browser is about to discard."""
        await self.end_block()
        for call in self.calls.values():
            if call.streamed is not None:
                part = native.ToolCallPart(call.tool, None, call.id)
                await self.send(self._stream.handle_tool_call_end(part))

    # --- text, reasoning and structured output ----------------------------------------------------

    async def _delta(self, event: Stored) -> None:
        kind = event["kind"]
        block = self._block
        text = event["delta" if kind == "partial_output" else "text"]
        is_first = block is None or (block["kind"], block["part"]) != (kind, event["part"])
        if block is None or is_first:
            # Providers split text at each citation, and a page needs it whole to format it.
            follows_text = block is not None and block["kind"] == kind == "text"
            await self.end_block(followed_by_text=follows_text)
            block = self._block = {"kind": kind, "part": event["part"], "deltas": [], "details": {}}
            if kind == "text":
                await self.send(self._stream.handle_text_start(native.TextPart(text), follows_text))
            elif kind == "thinking":
                await self.send(self._stream.handle_thinking_start(native.ThinkingPart(text)))
        elif kind == "text":
            await self.send(self._stream.handle_text_delta(native.TextPartDelta(text)))
        elif kind == "thinking":
            delta = native.ThinkingPartDelta(content_delta=text)
            await self.send(self._stream.handle_thinking_delta(delta))
        block["deltas"].append(text)
        if kind == "partial_output" and (output := _parsed(block["deltas"])) is not None:
            self.add(self.protocol.output(output))

    async def end_block(self, *, followed_by_text: bool = False) -> None:
        """End the open text, reasoning or structured output."""
        block = self._block
        self._block = None
        if block is None:
            return
        text = "".join(block["deltas"])
        if block["kind"] == "text":
            part = _TEXT_PART.validate_python({"content": text, **block["details"]})
            await self.send(self._stream.handle_text_end(part, followed_by_text))
        elif block["kind"] == "thinking":
            await self.send(self._stream.handle_thinking_end(native.ThinkingPart(text)))
        elif _parsed(block["deltas"]) is None:  # whatever its first deltas have shown
            self.add(self.protocol.output({}))

    # --- tool calls -------------------------------------------------------------------------------

    def _open(self, event: Stored, streamed: list[str] | None) -> OpenCall:
        id_ = call_id = event["call_id"]
        is_reused = event.get("reused") or call_id in self._call_steps
        # All calls of a specialist fall into one step, and no client tells those apart.
        if (is_reused and self.protocol.needs_unique_calls) or self._call_steps.get(
            id_
        ) == self.steps:
            id_ += f"-{self.protocol.answer_id}-{self._call_count}"
        self._call_steps[call_id] = self.steps
        self._call_count += 1
        self.calls[call_id] = OpenCall(id_, event["tool"], streamed)
        return self.calls[call_id]

    async def _args(self, event: Stored, call: OpenCall | None) -> None:
        delta = event["delta"]
        if call is None:
            part = native.ToolCallPart(event["tool"], delta, self._open(event, [delta]).id)
            await self.send(self._stream.handle_tool_call_start(part))
        elif call.streamed is not None:
            call.streamed.append(delta)
            more = native.ToolCallPartDelta(args_delta=delta, tool_call_id=call.id)
            await self.send(self._stream.handle_tool_call_delta(more))

    async def _call(self, event: Stored, call: OpenCall | None) -> OpenCall:
        """Render a complete call. `call` is what the browser has of it already."""
        complete = call or self._open(event, None)
        part = native.ToolCallPart(event["tool"], to_json(event["args"]).decode(), complete.id)
        streamed = call and call.streamed
        if streamed:
            await self.send(self._stream.handle_tool_call_end(part))
        complete.streamed = None
        complete.is_native = event.get("native", False)
        complete.progress = None if complete.request else ""
        if not streamed or _parsed(streamed, is_partial=False) != event["args"]:
            self.has_corrected |= call is not None
            await self.send(self._stream.handle_tool_call_start(part))
            await self.send(self._stream.handle_tool_call_end(part))
        await self._make_available(part)
        return complete

    async def _make_available(self, part: native.ToolCallPart) -> None:
        validated = native.FunctionToolCallEvent(part, args_valid=True)
        await self.send(self._stream.handle_function_tool_call(validated))

    async def _decision(self, event: Stored, call: OpenCall) -> None:
        if event["ok"] and event["args"] is not None:
            await self._call(event | {"tool": call.tool}, call)
        self._decisions += 1
        told = self.decision_events(call, event["ok"], event["reason"])
        if not call.was_asked:  # otherwise the browser shows its own decision
            self.add(*told)
        call.request = None if told else call.request
        call.is_decided = True

    def decision_events(self, call: OpenCall, ok: bool | None, reason: str = "") -> list[Any]:
        """Return the events of a decision, under an approval ID that matches no waiting call."""
        approval_id = str(SseId(self._run, 0, digest(call.id, self._decisions)))
        return self.protocol.decided(approval_id, call.id, ok, reason)

    async def _result(self, event: Stored, call: OpenCall) -> None:
        call_id = event["call_id"]
        content = public_result(event["content"])
        outcome = event["outcome"] if event["outcome"] in ("success", "denied") else "failed"
        if call.streamed is not None:
            args = as_dict(_parsed(call.streamed))
            await self._call({"call_id": call_id, "tool": call.tool, "args": args}, call)
        if outcome == "denied" and not call.is_decided:
            await self._decision(event | {"ok": False, "reason": str(content)}, call)
        metadata = event.get("metadata")
        part = native.ToolReturnPart(
            call.tool, content, call.id, outcome=cast(Any, outcome), metadata=metadata
        )
        returned = self._stream.handle_function_tool_result(native.FunctionToolResultEvent(part))
        await self.send(returned, own_ids=str(metadata))
        del self.calls[call_id]
        self._stream.new_message_id()  # or a specialist's next call would join the result
        self.has_failed_call |= outcome != "success"

    # --- frames -----------------------------------------------------------------------------------

    async def send(self, events: AsyncIterator[Any], own_ids: str = "") -> None:
        """Add the events that the adapter yields."""
        async for event in events:
            self.add(event, own_ids=own_ids)

    def add(self, *events: Any, own_ids: str = "") -> None:
        """Add events, with stable IDs in place of those that do not occur in `own_ids`."""
        for event in events:
            for name in self.protocol.id_fields:
                if (random_id := getattr(event, name, None)) and random_id not in own_ids:
                    stable = f"{self.protocol.answer_id}-{len(self._ids)}"
                    setattr(event, name, self._ids.setdefault(random_id, stable))
            call = self.calls.get(getattr(event, "tool_call_id", ""))
            if call and call.is_native and hasattr(event, "provider_executed"):
                event.provider_executed = True
            self.frames.append(self.protocol.frame(event))


def _parsed(deltas: list[str], *, is_partial: bool = True) -> Any:
    """Return the JSON value of the joined deltas, or None if it cannot be parsed."""
    with suppress(ValueError):
        partial = "trailing-strings" if is_partial else False
        return from_json("".join(deltas), allow_partial=partial, allow_inf_nan=False)
    return None
