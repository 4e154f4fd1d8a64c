"""Holds back the tools that a chat names in `ask_first`, however they were given to it."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final

from pydantic_ai import ApprovalRequired, DeferredToolRequests, DeferredToolResults, RunContext
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.models import ModelRequestContext, ModelRequestParameters
from pydantic_ai.native_tools import MCPServerTool
from pydantic_ai.toolsets import (
    AbstractToolset,
    CombinedToolset,
    FunctionToolset,
    PrefixedToolset,
    RenamedToolset,
    ToolsetTool,
    WrapperToolset,
)

from quorate.core.errors import UsageError
from quorate.core.structures.suggestions import did_you_mean
from quorate.hosts.ai.durable_backend import is_recorded
from quorate.hosts.ai.toolsets import Tools, Toolset

MARK: Final = "quorate.ask_first"
"""In the metadata of a tool that needs approval: the name by which `ask_first` matched it."""


class AskFirst(AbstractCapability[Any]):
    """The `Gate` of one answer, and the capability that validates `ask_first` and gets approvals.

    `approve(ctx, requests)` decides on the calls that need approval.
    """

    def __init__(self, chat: str, names: Sequence[str], approve: Callable[..., Any]) -> None:
        self._approve = approve
        self._chat = chat
        self._names = names
        self._known: set[str] = set()

    def on_toolset(self, toolset: Toolset) -> None:
        self._known |= _declared(toolset)

    def check_early(self, given: Sequence[object], toolsets: Sequence[Toolset]) -> None:
        """Validate the names now, unless some tools are known only during an answer.

        Args:
            given: The chat's `tools`.
            toolsets: The toolsets of the agent that was built from them.
        """
        if any(isinstance(one, AbstractToolset | AbstractCapability) for one in given):
            return
        for toolset in toolsets:
            if not isinstance(toolset, FunctionToolset):
                return
            if any(tool.prepare for tool in toolset.tools.values()):  # it may rename the tool
                return
            self.on_toolset(toolset)
        self._refuse_unknown()

    def on_listed(self, tools: Tools) -> Tools:
        marked = dict(tools)
        for name, tool in tools.items():
            self._known.add(name)
            if match := self._match(name, tool):
                metadata = {**(tool.tool_def.metadata or {}), MARK: match}
                marked[name] = replace(tool, tool_def=replace(tool.tool_def, metadata=metadata))
        return marked

    def check(self, name: str, tool: ToolsetTool[Any], ctx: RunContext[Any]) -> None:
        # A call that is in the journal ran before approval was required. Asking would repeat it.
        if self._match(name, tool) and not ctx.tool_call_approved and not is_recorded("call"):
            raise ApprovalRequired

    def _match(self, name: str, tool: ToolsetTool[Any]) -> str | None:
        # A `prepare` function may have renamed the tool within its toolset.
        names = (name, getattr(tool, "original_name", None))
        return next((one for one in names if one in self._names), None)

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[Any], *, requests: DeferredToolRequests
    ) -> DeferredToolResults:
        # For its own `HandleDeferredToolCalls`, the library would build a schema in every answer.
        return await self._approve(ctx, requests)

    async def before_model_request(
        self, ctx: RunContext[Any], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        if not is_recorded("model"):
            self._refuse_native(request_context.model_request_parameters)
            if ctx.run_step == 1:
                self._refuse_unknown()
        return request_context

    def _refuse_native(self, request: ModelRequestParameters) -> None:
        for native in request.native_tools:
            names = {native.kind, native.unique_id}
            if isinstance(native, MCPServerTool):
                names.update(native.allowed_tools or ())
            for tool in request.function_tools:
                if tool.unless_native == native.unique_id:
                    names.add((tool.metadata or {}).get(MARK, ""))
            for name in self._names:
                if name in names:
                    raise UsageError(
                        f"chat {self._chat!r}: ask_first names {name!r}, but the provider runs "
                        f"that tool itself ({native.unique_id}), so it cannot wait for approval: "
                        "give the chat a local tool instead, for example with native=False"
                    )

    def _refuse_unknown(self) -> None:
        known = sorted(self._known)
        for name in self._names:
            if name not in known:
                raise UsageError(
                    f"chat {self._chat!r}: ask_first names {name!r}, and its tools are "
                    f"{', '.join(known) or 'none':.500}: "
                    + did_you_mean(name, known, "correct or remove the name")
                )


def _declared(toolset: Toolset) -> set[str]:
    """Return the names of function tools, including those that are hidden from the model now."""
    if isinstance(toolset, FunctionToolset):
        return set(toolset.tools)
    if isinstance(toolset, CombinedToolset):
        return {name for one in toolset.toolsets for name in _declared(one)}
    if not isinstance(toolset, WrapperToolset):
        return set()
    names = _declared(toolset.wrapped)
    if isinstance(toolset, PrefixedToolset):
        return names | {f"{toolset.prefix}_{name}" for name in names}
    if isinstance(toolset, RenamedToolset):
        return names | {new for new, old in toolset.name_map.items() if old in names}
    return names
