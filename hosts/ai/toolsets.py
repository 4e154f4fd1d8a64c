"""Inserts a layer above every toolset of a run, to add approvals and missing durable steps.

Pydantic AI makes steps only of the function, MCP and dynamic toolsets that an agent was constructed
with. The layers cover the rest: custom toolsets, and tools that a wrapper or a capability adds.
They also see each name that a tool has on its way to the model, before and after any prefix.
"""

import copy
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Protocol

from pydantic_ai import RunContext, ToolDefinition
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.toolsets import AbstractToolset, CombinedToolset, ToolsetTool, WrapperToolset

from quorate.hosts.ai.private_api import DurableToolsetBase

Toolset = AbstractToolset[Any]
Tools = dict[str, ToolsetTool[Any]]


class Gate(Protocol):
    """Decides which tool calls may start."""

    def on_toolset(self, toolset: Toolset, /) -> None:
        """Take note of the complete toolset of the run."""
        ...

    def on_listed(self, tools: Tools, /) -> Tools:
        """Return the tools that a layer passes on."""
        ...

    def check(self, name: str, tool: ToolsetTool[Any], ctx: RunContext[Any], /) -> None:
        """Raise if the call must not start."""
        ...


@dataclass
class Layers(AbstractCapability[Any]):
    """The capability that inserts the layers, after all other capabilities have added their tools.

    Args:
        as_step: Runs a tool call as a durable step.
        gate: Is consulted by every layer.
    """

    as_step: Callable[[Callable[[], Awaitable[Any]]], Awaitable[Any]]
    gate: Gate | None

    def get_ordering(self) -> CapabilityOrdering:
        return CapabilityOrdering(position="outermost", wraps=(AbstractCapability,))

    def get_wrapper_toolset(self, toolset: Toolset) -> Toolset:
        if self.gate is not None:
            self.gate.on_toolset(toolset)
        return self._layered(toolset)

    def _layered(self, toolset: Toolset) -> _Layer:
        if isinstance(toolset, DurableToolsetBase):
            return _Layer(toolset, self, None)
        if isinstance(toolset, CombinedToolset):
            combined = copy.copy(toolset)
            combined.toolsets = [self._layered(one) for one in toolset.toolsets]
            return _Layer(combined, self, None)
        if isinstance(toolset, WrapperToolset):
            wrapper = copy.copy(toolset)
            wrapper.wrapped = below = self._layered(toolset.wrapped)
            # The library's own tools, such as tool search, change the run and must be replayed.
            return _Layer(wrapper, self, None if is_from_library(toolset) else below.listed)
        return _Layer(toolset, self, set())


@dataclass
class _Layer(WrapperToolset[Any]):
    layers: Layers = field(repr=False)
    delegated: set[str] | None
    """The tools for which a lower layer is responsible; None means all of them."""
    listed: set[str] = field(default_factory=set)

    @property
    def label(self) -> str:
        return self.wrapped.label

    @property
    def tool_name_conflict_hint(self) -> str:
        return self.wrapped.tool_name_conflict_hint

    async def get_tools(self, ctx: RunContext[Any]) -> Tools:
        tools = await super().get_tools(ctx)
        gate = self.layers.gate
        self.listed.update(tools)
        return tools if gate is None else gate.on_listed(tools)

    async def call_tool(
        self, name: str, tool_args: dict[str, Any], ctx: RunContext[Any], tool: ToolsetTool[Any]
    ) -> Any:
        if self.layers.gate is not None:
            self.layers.gate.check(name, tool, ctx)

        def call() -> Awaitable[Any]:
            return self.wrapped.call_tool(name, tool_args, ctx, tool)

        if self.delegated is None or name in self.delegated or tool.tool_def.durable is False:
            return await call()
        return await self.layers.as_step(call)


def is_repeatable(tool: ToolDefinition) -> bool:
    """Return whether a tool is declared safe to repeat, in Pydantic AI's form or in MCP's."""
    match tool.metadata:
        case {"annotations": {"readOnlyHint": True}}:
            return True
        case _:
            hints = tool.annotations
            return hints is not None and bool(hints.read_only or hints.idempotent)


def is_from_library(value: object) -> bool:
    """Return whether the class of `value` belongs to Pydantic AI."""
    return type(value).__module__.startswith("pydantic_ai")


def overrides_hooks(value: object, hooks: Iterable[str], base: type = AbstractCapability) -> bool:
    """Return whether a value is a capability whose class overrides one of these hooks of `base`."""
    return any(
        getattr(type(value), hook, None) not in (None, getattr(base, hook)) for hook in hooks
    )


def custom_wrappers(toolset: Toolset) -> Iterator[Toolset]:
    """Yield the application's own wrapper toolsets within `toolset`."""
    if isinstance(toolset, CombinedToolset):
        for one in toolset.toolsets:
            yield from custom_wrappers(one)
    elif isinstance(toolset, WrapperToolset):
        if not (is_from_library(toolset) or isinstance(toolset, _Layer)):
            yield toolset
        yield from custom_wrappers(toolset.wrapped)
