"""Writes the events of one answer to its run's "events" channel.

The model's events are written inside the step of its request, like tokens. Tool calls and results
are written by the body, after the hooks that may redact them. Each has a name under which it is
written once, so a replay adds only what a crash lost, and events need no steps of their own.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import AsyncIterable, AsyncIterator, Iterator
from typing import Any, Final

from pydantic_ai import RunContext
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.messages import (
    AgentStreamEvent,
    BaseToolCallPart,
    BaseToolReturnPart,
    FunctionToolCallEvent,
    FunctionToolResultEvent,
    NativeToolCallPart,
    NativeToolReturnPart,
    PartDeltaEvent,
    PartEndEvent,
    PartStartEvent,
    TextPart,
    TextPartDelta,
    ThinkingPart,
    ThinkingPartDelta,
    ToolCallPart,
    ToolCallPartDelta,
)
from pydantic_ai.models import ModelRequestContext, ModelRequestParameters
from pydantic_core import to_json

from quorate.hosts.agents.runs.output import StepOutput
from quorate.hosts.agents.runs.steps import current_run
from quorate.hosts.ai import files
from quorate.hosts.ai.events import (
    ApprovalDecision,
    ApprovalRequest,
    ChatEvent,
    PartialOutput,
    TextDelta,
    ThinkingDelta,
    ToolCall,
    ToolResult,
)
from quorate.hosts.model.durable import request_id
from quorate.hosts.user_code.value_validation import encoded

VALUE_BYTES_MAX: Final = 64 * 1024
"""Arguments and results whose JSON is larger are truncated in events."""
DELTA_CHARS_MAX: Final = 16 * 1024
"""A longer delta is split."""
REDACTED: Final = "[REDACTED]"
Stored = dict[str, Any]


class Reporter(AbstractCapability[Any]):
    """The capability that reports one answer. Create it in the body of the answer's run."""

    def __init__(self) -> None:
        run = current_run.get()
        self._channel = None if run is None else run.events()
        self._request = ModelRequestParameters()
        self._counts = Counter[str]()
        self._visibility: dict[str, str | None] = {}
        """The `ui_visibility` of each call."""

    def get_ordering(self) -> CapabilityOrdering:
        return CapabilityOrdering(position="outermost")  # to see events after all other hooks

    async def before_model_request(
        self, ctx: RunContext[Any], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        self._request = request_context.model_request_parameters
        return request_context

    # --- in the body ------------------------------------------------------------------------------

    async def wrap_run_event_stream(
        self, ctx: RunContext[Any], *, stream: AsyncIterable[AgentStreamEvent]
    ) -> AsyncIterable[AgentStreamEvent]:
        try:
            async for event in stream:
                if isinstance(event, FunctionToolCallEvent):
                    self._report(ctx, self._call(event.part))
                elif isinstance(event, FunctionToolResultEvent):
                    self._report(ctx, self._result(event.part))
                yield event
        finally:
            if close := getattr(stream, "aclose", None):
                await close()

    def on_asked(self, ctx: RunContext[Any], call_id: str, tool: str, args: Stored) -> None:
        """Report that a call waits for approval."""
        self._report(ctx, stored(ApprovalRequest(call_id, tool, *_fitting_args(args))))

    def on_decided(self, ctx: RunContext[Any], decision: ApprovalDecision) -> None:
        """Report the decision on a call."""
        args, truncated = (None, False) if decision.args is None else _fitting_args(decision.args)
        self._report(ctx, {**stored(decision), "args": args, "truncated": truncated})

    def _report(self, ctx: RunContext[Any], event: Stored | None) -> None:
        if self._channel is not None and event is not None:
            # Some models reuse the IDs of calls.
            name = f"{ctx.run_id}/{ctx.run_step}/{event['kind']}/{event['call_id']}"
            self._counts[name] += 1
            self._channel.add_once(f"{name}/{self._counts[name]}", encoded(event, "an event"))

    def _call(self, part: BaseToolCallPart[Any]) -> Stored | None:
        self._visibility[part.tool_call_id] = part.ui_visibility
        if part.ui_visibility == "private":
            return None
        args = _fitting_args(part.args_as_dict())
        return stored(ToolCall(part.tool_call_id, part.tool_name, *args))

    def _result(self, part: BaseToolReturnPart[Any]) -> Stored | None:
        visibility = part.ui_visibility or self._visibility.get(part.tool_call_id)
        if visibility == "private":
            return None
        content, truncated = _fitting(REDACTED if visibility == "redacted" else part.content)
        if truncated and part.files:  # the start of their base64 would be of no use
            content, _ = _fitting(files.shown([part.model_response_str(), *part.files]))
        call_id, tool = part.tool_call_id, part.tool_name
        return stored(ToolResult(call_id, tool, content, part.outcome, truncated))

    # --- in steps ---------------------------------------------------------------------------------

    async def wait_kept(self) -> None:
        """Wait until the events so far are committed."""
        if self._channel is not None:
            await self._channel.wait_kept()

    async def listen(
        self, ctx: RunContext[Any], stream: AsyncIterable[AgentStreamEvent]
    ) -> AsyncIterator[AgentStreamEvent]:
        """Report one attempt of a model request, and pass its events on."""
        if self._channel is None or current_run.get() is not None:  # not inside a step
            async for event in stream:
                yield event
            return
        voice, kinds = StepOutput(self._channel, request_id.get()), dict[int, str]()
        request = request_id.get().rpartition("/")[2]  # its number, from the step's name
        try:
            async for event in stream:
                for one in self._of_model(event, request, kinds):
                    await voice.emit(one)
                yield event
        except Exception:
            await self.wait_kept()  # Pydantic AI may keep the partial response
            raise
        await voice.finish()

    def _of_model(
        self, event: AgentStreamEvent, request: str, kinds: dict[int, str]
    ) -> Iterator[Stored]:
        """Convert an event. `kinds` holds the kind of event that each open part gives."""
        match event:
            case PartEndEvent(part=NativeToolCallPart() as call):
                yield from filter(None, [self._call(call)])
            case PartStartEvent(part=NativeToolReturnPart() as result):
                yield from filter(None, [self._result(result)])
            case PartStartEvent() | PartDeltaEvent():
                text = _text_of(event)
                if isinstance(event, PartStartEvent):
                    kinds[event.index] = self._kind_of(event.part, text)
                kind = kinds.get(event.index)
                key = "delta" if kind == PartialOutput.kind else "text"
                for at in range(0, len(text) if kind else 0, DELTA_CHARS_MAX):
                    part = f"{request}.{event.index}"
                    yield {"kind": kind, "part": part, key: text[at : at + DELTA_CHARS_MAX]}
            case _:
                pass

    def _kind_of(self, part: object, start: str) -> str:
        request = self._request
        if isinstance(part, ThinkingPart):
            return ThinkingDelta.kind
        if isinstance(part, TextPart):
            # In the mode "auto", the model decides between an output tool and JSON as text.
            is_json = request.output_mode in ("native", "prompted") or (
                request.output_mode == "auto" and start.lstrip().startswith("{")
            )
            return PartialOutput.kind if is_json else TextDelta.kind
        names = [tool.name for tool in request.output_tools]
        is_output = isinstance(part, ToolCallPart) and part.tool_name in names
        return PartialOutput.kind if is_output else ""


def _text_of(event: PartStartEvent | PartDeltaEvent) -> str:
    match event.part if isinstance(event, PartStartEvent) else event.delta:
        case (
            TextPart(content=more)
            | ThinkingPart(content=more)
            | TextPartDelta(content_delta=more)
            | ThinkingPartDelta(content_delta=more)
            | ToolCallPart(args=more)
            | ToolCallPartDelta(args_delta=more)
        ) if more:
            return more if isinstance(more, str) else to_json(more).decode()
        case _:
            return ""


def stored(event: ChatEvent) -> Stored:
    """Return the stored form of an event."""
    return {"kind": event.kind, **vars(event)}


def _fitting(value: object) -> tuple[Any, bool]:
    """Return the value as JSON data, or the start of its text and True. It never fails."""
    try:
        data = to_json(value, bytes_mode="base64", inf_nan_mode="null", serialize_unknown=True)
        if len(data) <= VALUE_BYTES_MAX:
            plain = json.loads(data)
            encoded(plain, "an event")
            return plain, False
    except Exception:  # for example, a value that is nested too deeply
        return "(This value cannot be shown.)", True
    start = (value.encode() if isinstance(value, str) else data)[:VALUE_BYTES_MAX]
    return start.decode(errors="ignore"), True


def _fitting_args(args: Stored) -> tuple[Stored, bool]:
    plain, truncated = _fitting(args)
    return {"args": plain} if truncated else plain, truncated
