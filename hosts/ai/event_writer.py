"""Writes the events of one answer to its run's "events" channel.

The model's events are written inside the step of its request, like tokens. Tool calls and results
are written by the body, after the hooks that may redact them. Each has a name under which it is
written once, so a replay adds only what a crash lost, and events need no steps of their own.
"""

from collections import Counter
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator, Sequence
from typing import Any, Final

from pydantic_ai import RunContext
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.messages import (
    AgentStreamEvent,
    BaseToolCallPart,
    BaseToolReturnPart,
    FilePart,
    FunctionToolResultEvent,
    ModelResponse,
    NativeToolCallPart,
    NativeToolReturnPart,
    OutputToolCallEvent,
    OutputToolResultEvent,
    PartDeltaEvent,
    PartEndEvent,
    PartStartEvent,
    TextPart,
    TextPartDelta,
    ThinkingPart,
    ThinkingPartDelta,
    ToolCallEvent,
    ToolCallPart,
    ToolCallPartDelta,
)
from pydantic_ai.models import ModelRequestContext, ModelRequestParameters
from pydantic_core import to_json

from quorate.hosts.agents.model.durable import request_id
from quorate.hosts.ai import stored_events
from quorate.hosts.ai.events import (
    ApprovalDecision,
    ApprovalRequest,
    PartialOutput,
    TextDelta,
    ThinkingDelta,
)
from quorate.hosts.ai.stored_events import Stored, bounded_args, for_page, page_form, stored
from quorate.hosts.ai.toolsets import overrides_hooks
from quorate.hosts.runs.output import StepOutput
from quorate.hosts.runs.steps import current_run
from quorate.hosts.user_code.value_validation import encoded

DELTA_CHARS_MAX: Final = 16 * 1024
"""A longer delta is split."""
REDACTING_HOOKS: Final = ("after_model_request", "wrap_model_request", "wrap_run_event_stream")
"""These can change the arguments of a call before its event is written."""


def has_redacting_hooks(tools: Sequence[object]) -> bool:
    """Return whether a capability among a chat's `tools` may change what the model has streamed."""
    return any(overrides_hooks(tool, REDACTING_HOOKS) for tool in tools)


class Reporter(AbstractCapability[Any]):
    """The capability that reports one answer. Create it in the body of the answer's run.

    Args:
        tools: The chat's `tools`. If a hook among them may redact arguments, none are streamed.
        exchanges: The stored form of the earlier exchanges.
    """

    def __init__(self, tools: Sequence[object], exchanges: Sequence[str]) -> None:
        run = current_run.get()
        self._channel = None if run is None else run.events()
        self._request = ModelRequestParameters()
        self._exchanges = exchanges
        self._counts: Counter[str] = Counter()
        self._is_replay = False
        self._held: list[tuple[str, bytes]] = []
        """Rejections of calls, until a replay goes on. Its code may only lack the tool for now."""
        self._visibility: dict[str, str | None] = {}
        """The `ui_visibility` of each call."""
        self._streams_args = not has_redacting_hooks(tools)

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
                if isinstance(event, OutputToolCallEvent):
                    self._report(ctx, map(_only_for_page, self._call(event.part)))
                elif isinstance(event, OutputToolResultEvent):
                    self._report(ctx, map(_only_for_page, self._result(event.part)))
                elif isinstance(event, ToolCallEvent):
                    self._report(ctx, self._call(event.part))
                elif isinstance(event, FunctionToolResultEvent):
                    self._report(ctx, self._result(event.part))
                    call_id = event.part.tool_call_id
                    if self._visibility.get(call_id) in (None, "public"):
                        self._report(ctx, stored_events.file_events(event.content), call_id)
                yield event
        finally:
            if close := getattr(stream, "aclose", None):
                await close()

    def on_asked(self, ctx: RunContext[Any], call_id: str, tool: str, args: Stored) -> None:
        """Report that a call waits for approval."""
        self._report(ctx, [stored(ApprovalRequest(call_id, tool, *bounded_args(args)))])

    def on_decided(self, ctx: RunContext[Any], decision: ApprovalDecision) -> None:
        """Report the decision on a call."""
        args, truncated = (None, False) if decision.args is None else bounded_args(decision.args)
        self._report(ctx, [{**stored(decision), "args": args, "truncated": truncated}])

    def on_answered(self, response: ModelResponse) -> None:
        """Report the last response of the answer."""
        if self._channel is not None:
            event = stored_events.metadata_event(response)
            self._channel.add_once(f"{response.run_id}/metadata", encoded(event, "an event"))

    def _report(self, ctx: RunContext[Any], events: Iterable[Stored], call_id: str = "") -> None:
        if self._channel is None:
            return
        for event in events:
            shown = page_form(event)
            # Some models reuse the IDs of calls.
            name = f"{ctx.run_id}/{ctx.run_step}/{shown['kind']}/{call_id or shown['call_id']}"
            self._counts[name] += 1
            name = f"{name}/{self._counts[name]}"
            piece = encoded(event, "an event")
            self._is_replay |= bool(self._channel.of(name))
            if self._is_replay and shown.get("outcome") == "retried":
                self._held.append((name, piece))
            else:
                self._channel.add_once(name, piece)

    def _call(self, part: BaseToolCallPart[Any]) -> Iterator[Stored]:
        self._visibility[part.tool_call_id] = part.ui_visibility
        return stored_events.call_events(part, **self._reuse_of(part.tool_call_id))

    def _reuse_of(self, call_id: str) -> Stored:
        # Only an exchange's view has the calls of specialists, and decoding every exchange is slow.
        # The search misses no ID. A match in a tool's result only gives the call a longer ID.
        text = f'call_id":{to_json(call_id).decode()}'
        return {"reused": True} if any(text in exchange for exchange in self._exchanges) else {}

    def _result(self, part: BaseToolReturnPart[Any]) -> Iterator[Stored]:
        return stored_events.result_events(part, self._visibility.get(part.tool_call_id))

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
        while self._held:
            self._channel.add_once(*self._held.pop(0))
        self._is_replay = False
        voice = StepOutput(self._channel, request_id.get())
        blocks: dict[int, Stored] = {}
        request = request_id.get().rpartition("/")[2]  # its number, from the step's name
        try:
            async for event in stream:
                for piece in self._of_model(event, request, blocks):
                    await voice.emit(piece)
                yield event
        except Exception:
            await self.wait_kept()  # Pydantic AI may keep the partial response
            raise
        await voice.finish()

    def _of_model(
        self, event: AgentStreamEvent, request: str, blocks: dict[int, Stored]
    ) -> Iterator[Stored]:
        """Convert an event. `blocks` holds the fields that all deltas of an open part share."""
        match event:
            case PartEndEvent(part=NativeToolCallPart() as call):
                yield from self._call(call)
            case PartStartEvent(part=NativeToolReturnPart() as result):
                yield from self._result(result)
            case PartStartEvent(part=FilePart() as part) | PartEndEvent(part=TextPart() as part):
                yield from stored_events.ending_events(part, f"{request}.{event.index}")
            case PartStartEvent() | PartDeltaEvent():
                text = _text_of(event)
                name = f"{request}.{event.index}"
                if isinstance(event, PartStartEvent):
                    blocks[event.index] = self._block_of(event.part, text, blocks)
                block = blocks.get(event.index)
                for at in range(0, len(text) if block else 0, DELTA_CHARS_MAX):
                    yield _delta(blocks[event.index], name, text[at : at + DELTA_CHARS_MAX])
            case _:
                pass

    def _block_of(self, part: object, start: str, blocks: dict[int, Stored]) -> Stored:
        if kind := self._kind_of(part, start):
            return {"kind": kind}
        if isinstance(part, ToolCallPart) and part.ui_visibility != "private":
            block = {"call_id": part.tool_call_id, "tool": part.tool_name}
            is_known = any(other.get("call_id") == part.tool_call_id for other in blocks.values())
            if self._streams_args and not is_known and not isinstance(part.args, dict):
                return block | self._reuse_of(part.tool_call_id)
        return {}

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


def _delta(block: Stored, name: str, text: str) -> Stored:
    if "call_id" in block:
        return for_page("args", name, **block, delta=text)
    return {**block, "part": name, "delta" if block["kind"] == PartialOutput.kind else "text": text}


def _only_for_page(event: Stored) -> Stored:
    fields = page_form(event)
    return for_page(fields.pop("kind"), **fields)
