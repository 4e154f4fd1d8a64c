"""Records the tool calls of an answer as they happen, and its text if it never completes.

The draft is saved from inside the steps of the answer, and is not a step itself. It therefore needs
no replay after a cancellation, and a replay or `run.retry()` finds the same steps as without it.

Invariants: a tool starts only after a saved draft reports that it has not returned. Every call in a
draft has a result, as providers require.
"""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, Final, Literal, NamedTuple

from pydantic_ai import ApprovalRequired, CallDeferred, ModelRetry, RunContext, ToolReturn
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering, WrapperCapability
from pydantic_ai.capabilities import Instrumentation as Tracing
from pydantic_ai.exceptions import ToolFailed
from pydantic_ai.messages import (
    BaseToolReturnPart,
    ModelMessage,
    ModelRequest,
    ModelResponse,
    NativeToolReturnPart,
    TextPart,
    ToolCallPart,
    ToolReturnPart,
    UserPromptPart,
)
from pydantic_ai.models import ModelRequestContext

from quorate.hosts.ai.conversation import (
    NOT_STARTED,
    REJECTED,
    Event,
    exchange,
    messages_of,
    started_results,
)
from quorate.hosts.ai.durable_backend import Durability, tool_result
from quorate.hosts.ai.files import all_parts
from quorate.hosts.ai.stream_errors import is_permanent
from quorate.hosts.ai.toolsets import custom_wrappers, is_repeatable, overrides_hooks


class _Result(NamedTuple):
    content: Any
    outcome: Literal["success", "failed", "interrupted"] = "interrupted"


NOT_RUN: Final = _Result(NOT_STARTED)
UNKNOWN: Final = _Result(
    "The outcome of this call is unknown: the tool started, but the answer ended before it "
    "returned a result. It may have taken effect. Check before you call it again."
)
REPEATABLE: Final = _Result("The answer ended before this call returned. It is safe to repeat.")
WITHHELD: Final = _Result(
    "This tool ran to its end, but the answer ended before its result was recorded."
)
STOPPED: Final = "[The answer was stopped.]"
FAILED: Final = "[The answer failed.]"
REPLACED: Final = "[A replaced answer was interrupted during these tool calls.]"
SPECIALIST_EFFECTS: Final = " Its tool calls may have taken effect."
Save = Callable[[Callable[[], Event]], Awaitable[BaseException | None]]
"""`Transcript.save_draft`, for this answer's run."""
RunBody = Callable[[str, Callable[[], Awaitable[object]]], Awaitable[object]]
"""`Delegation.run_tool`, for this answer's events."""


class Draft(AbstractCapability[Any]):
    """The unfinished exchange of one answer: a capability, and the `Observer` of its steps."""

    def __init__(
        self, save: Save, event_of: Callable[[list[ModelMessage]], Event], run_body: RunBody
    ) -> None:
        self._run_body = run_body
        self._save = save
        self.event_of = event_of
        self._messages: list[ModelMessage] = []
        self._results: dict[tuple[int, str], _Result] = {}
        """By the number of the model request and the ID of the call."""
        self._unreturned: dict[tuple[int, str], _Result] = {}
        """The result of each started call, should it never return."""
        self._request = 0
        self._edits_results = False

    def get_ordering(self) -> CapabilityOrdering:
        return CapabilityOrdering(position="outermost")  # to see results as the model gets them

    def _follow(self, ctx: RunContext[Any]) -> None:
        self._messages = own_messages(ctx)
        self._request = ctx.run_step

    def closed(
        self,
        question: ModelRequest,
        text: str,
        mark: str,
        error: BaseException,
        stored: Event | None,
    ) -> Event:
        """Return the exchange of an answer that has ended early.

        Args:
            text: All text that the answer has streamed.
            mark: Says how the answer ended.
            error: What has ended it.
            stored: The saved draft. It is preferred, because a replay under new code may differ.
        """
        self._messages = self._messages or [question]
        messages = messages_of(stored or self._event())
        if isinstance(messages[-1], ModelResponse):  # it has been closed before
            messages.pop()
        parts = all_parts(messages)
        rest = text[sum(len(part.content) for part in parts if isinstance(part, TextPart)) :]
        ending = ModelResponse([TextPart(f"{rest}\n\n{mark}" if rest else mark)])
        if is_permanent(error):
            ending.metadata = {REJECTED: type(error).__name__}
        return {**self.event_of([*messages, ending]), "unfinished": True}

    async def before_model_request(
        self, ctx: RunContext[Any], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        self._follow(ctx)
        return request_context

    async def wrap_tool_execute(
        self, ctx: RunContext[Any], *, call: ToolCallPart, args: Any, handler: Any, **more: Any
    ) -> Any:
        """Track the call in memory. Unlike `run_tool`, this also happens on replay."""
        self._follow(ctx)
        self._edits_results = _may_edit_results(ctx)
        key = (self._request, call.tool_call_id)
        self._unreturned[key] = REPEATABLE if is_repeatable(more["tool_def"]) else UNKNOWN
        self._results[key] = self._unreturned[key]
        try:
            result = await handler(args)
        except ApprovalRequired, CallDeferred:
            self._results.pop(key, None)
            raise
        except Exception as error:
            # The library wraps what the model is meant to hear.
            if isinstance(cause := error.__cause__ or error, ModelRetry | ToolFailed):
                self._results[key] = _Result(cause.message, "failed")
            raise
        self._results[key] = _returned(result)
        return result

    def on_request(self) -> None:
        """Save the results as the model gets them, if any tool has run."""
        parts = all_parts(self._messages)
        if self._results or any(isinstance(part, NativeToolReturnPart) for part in parts):
            self._save(self._event)

    async def run_tool(self, call: ToolCallPart, body: Callable[[], Awaitable[object]]) -> object:
        """Run the step of a tool, and save the draft before and after it."""
        key = (self._request, call.tool_call_id)
        if error := await self._save(self._event):
            raise error
        recorded = await self._run_body(call.tool_call_id, body)
        try:
            result = _returned(tool_result(recorded))
        except ApprovalRequired, CallDeferred:
            result = NOT_RUN
        except (ModelRetry, ToolFailed) as error:
            result = _Result(error.message, "failed")
        except Exception:  # the answer raises it again when it reads the step's result
            result = self._unreturned.get(key, UNKNOWN)
        hidden = self._edits_results and result.outcome != "interrupted"
        self._results[key] = WITHHELD if hidden else result
        # Not awaited: until the step is recorded, a crash repeats the tool.
        self._save(self._event)
        return recorded

    def _event(self) -> Event:
        messages = list(self._messages)
        if isinstance(last := messages[-1], ModelResponse):
            returns: list[ToolReturnPart] = []
            for call in last.tool_calls:
                content, outcome = self._results.get((self._request, call.tool_call_id), NOT_RUN)
                returns.append(
                    ToolReturnPart(call.tool_name, content, call.tool_call_id, outcome=outcome)
                )
            messages.append(ModelRequest(returns, run_id=last.run_id))
        return {**self.event_of(messages), "unfinished": True}


def own_messages(ctx: RunContext[Any]) -> list[ModelMessage]:
    """Return the messages of the present answer, without the earlier conversation."""
    return [one for one in ctx.messages if one.run_id == ctx.run_id]


def started_calls(draft: Event) -> list[BaseToolReturnPart[Any, Any]]:
    """Return the results of the calls that have started."""
    return started_results(messages_of(draft))


def has_unknown_outcome(draft: Event) -> bool:
    """Return whether a tool of this draft has started and not returned, and is not repeatable."""
    notes = (part.content for part in started_calls(draft) if part.outcome == "interrupted")
    # A clipped note counts as unknown.
    return any(note not in (WITHHELD.content, REPEATABLE.content) for note in notes)


def has_failed_specialist(event: Event) -> bool:
    """Return whether a specialist of this exchange has failed after it had started a tool."""
    failures = (part.content for part in started_calls(event) if part.outcome == "failed")
    return any(str(failure).endswith(SPECIALIST_EFFECTS) for failure in failures)


def with_calls_not_run(steps: list[str], draft: Event) -> Event:
    """Return a draft in which the interrupted calls of these steps have had no effect."""
    messages = messages_of(draft)
    for part in all_parts(messages):
        if type(part) is ToolReturnPart and part.content == UNKNOWN.content:
            call = f"/{part.tool_name}/{part.tool_call_id}/call/"
            if any(call in step for step in steps):
                part.content = NOT_RUN.content
    return {**exchange(messages), "unfinished": True}


def only_calls(draft: Event) -> Event:
    """Return an exchange with the tool calls of a draft, and without its question and text."""
    messages: list[ModelMessage] = [ModelRequest([UserPromptPart(REPLACED)])]
    for message in messages_of(draft):
        if parts := [part for part in message.parts if hasattr(part, "tool_call_id")]:
            messages.append(replace(message, parts=parts))
        elif REJECTED in (message.metadata or ()):  # the model must still not get the results
            messages.append(ModelResponse([TextPart(FAILED)], metadata=message.metadata))
    return exchange(messages)


def _returned(result: Any) -> _Result:
    return _Result(result.return_value if isinstance(result, ToolReturn) else result, "success")


def _may_edit_results(ctx: RunContext[Any]) -> bool:
    """Return whether a hook or a wrapper could redact a result after the tool's step."""
    capabilities: list[AbstractCapability[Any]] = []
    if ctx.root_capability is not None:
        ctx.root_capability.apply(capabilities.append)
    hooks = ("after_tool_execute", "wrap_tool_execute")
    for capability in capabilities:
        while isinstance(capability, WrapperCapability) and not overrides_hooks(
            capability, hooks, WrapperCapability
        ):
            capability = capability.wrapped
        is_ours = isinstance(capability, Draft | Durability | Tracing)
        if not is_ours and overrides_hooks(capability, hooks):
            return True
    return ctx.tool_manager is not None and any(custom_wrappers(ctx.tool_manager.toolset))
