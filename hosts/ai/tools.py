"""Methods of other agents as tools of a model.

The law of this file: the model chooses the arguments, never the agent or a method that was not
named. A call goes under the id of its step, so the other agent handles it once however often the
step is tried.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, get_type_hints

from pydantic_ai import Tool
from pydantic_ai.exceptions import ToolFailed

from quorate.core.errors import AgentError, UsageError
from quorate.core.retry import Retry
from quorate.hosts.agents.api.agent import Agent
from quorate.hosts.agents.api.agents import Agents
from quorate.hosts.agents.model.durable import DURABLE, fitting_id, request_id
from quorate.hosts.agents.model.hooks import OPTIONS

AGAIN: Final = Retry(50, delay_max=2)
CALL_S: Final = 60.0
"""Enough for the other agent to come back on another host."""


@dataclass(frozen=True)
class AgentTools:
    """See `tools_of`."""

    cls: type[Agent]
    name: str
    methods: tuple[str, ...]

    def bound(self, agents: Agents, words: Mapping[str, Any]) -> list[Tool[Any]]:
        """For one chat. Raises `UsageError`."""
        try:
            name = self.name.format_map(words)
        except (LookupError, ValueError) as error:
            raise UsageError(f"the tools of {self.name!r} need {error} in args=") from error
        proxy = agents.get(self.cls, name)
        return [as_tool(proxy, method, getattr(self.cls, method)) for method in self.methods]


def tools_of(cls: type[Agent], name: str, *methods: str) -> AgentTools:
    """These methods of the agent `name`, which is started if need be, for `Chat.tools`. In the name
    `{chat}` is the chat's own, and `{user}` what its `args` have as "user". Raises `UsageError`."""
    if not methods:
        raise UsageError(f"tools_of({cls.__name__}, {name!r}): name the methods that it may call")
    for method in methods:
        if method[:1] == "_" or hasattr(Agent, method) or not callable(getattr(cls, method, None)):
            raise UsageError(f"{cls.__name__} has no method {method!r} that can be called")
    return AgentTools(cls, name, methods)


def as_tool(proxy: Any, method: str, function: Callable[..., Any]) -> Tool[Any]:
    """The model reads the method's signature and docstring, and hears what it raises."""
    said_s = getattr(function, OPTIONS, {}).get("timeout") or 0
    timeout_s = None if getattr(function, DURABLE, False) else CALL_S + said_s

    async def call(*args: Any, **kwargs: Any) -> Any:
        id_ = fitting_id(request_id.get())
        once = proxy.options(request_id=id_, retry=AGAIN, timeout=timeout_s)
        try:
            return await getattr(once, method)(*args, **kwargs)
        except AgentError as error:
            raise ToolFailed(error.text) from error

    whole = inspect.signature(function)
    vars(call)["__signature__"] = whole.replace(parameters=list(whole.parameters.values())[1:])
    call.__annotations__ = get_type_hints(function, include_extras=True)
    call.__doc__ = function.__doc__
    return Tool(call, name=method, takes_ctx=False)
