"""Exposes methods of other agents as tools for a model.

The model chooses only the arguments; it cannot choose the agent or call an unlisted method. Each
call uses its step's ID as the request ID, so the agent handles it once even if the step is retried.
"""

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any, Final, get_type_hints

from pydantic_ai import Tool
from pydantic_ai.exceptions import ToolFailed
from pydantic_ai.tools import ToolAnnotations

from quorate.core.calls.retry import Retry
from quorate.core.errors import AgentError, UsageError
from quorate.core.values import typed
from quorate.core.values.typed.type_hints import call_signature, function_hints
from quorate.hosts.agents.model.durable import DURABLE, fitting_id, request_id
from quorate.hosts.agents.model.hooks import OPTIONS
from quorate.hosts.ai.public_errors import tool_failure
from quorate.hosts.api.agent import Agent
from quorate.hosts.api.agents import Agents

AGAIN: Final = Retry(50, delay_max=2)
CALL_S: Final = 60.0
"""The timeout of a tool call, long enough for the called agent to fail over."""


@dataclass(frozen=True)
class AgentTools:
    """See `tools_of`."""

    cls: type[Agent]
    name: str
    methods: tuple[str, ...]
    annotations: ToolAnnotations | None = None

    def bound(self, agents: Agents, words: Mapping[str, Any]) -> list[Tool[Any]]:
        """Return the tools for one chat. Raises `UsageError`."""
        try:
            name = self.name.format_map(words)
        except (LookupError, ValueError) as error:
            raise UsageError(f"the tools of {self.name!r} need {error} in args=") from error
        proxy = agents.get(self.cls, name)
        return [
            as_tool(proxy, method, getattr(self.cls, method), self.annotations)
            for method in self.methods
        ]


def tools_of(
    cls: type[Agent], name: str, *methods: str, annotations: ToolAnnotations | None = None
) -> AgentTools:
    """Expose methods of an agent as tools, for use in `Chat.tools`.

    Args:
        cls: The agent's class.
        name: The agent's name. The agent is started if necessary. `{chat}` is replaced by the
            chat's name, and any other placeholder, such as `{user}`, by that key of the chat's
            `args`.
        *methods: The names of the methods that the model may call.
        annotations: Pydantic AI's hints for these methods. With `read_only` or `idempotent`, an
            answer that ends during a call can be retried.

    Returns:
        An item for `Chat.tools`.

    Raises:
        UsageError: No method is given, or one is not a public method of the class.
    """
    if not methods:
        raise UsageError(f"tools_of({cls.__name__}, {name!r}): name the methods that it may call")
    for method in methods:
        if method[:1] == "_" or hasattr(Agent, method) or not callable(getattr(cls, method, None)):
            raise UsageError(f"{cls.__name__} has no method {method!r} that can be called")
    return AgentTools(cls, name, methods, annotations)


def as_tool(
    proxy: Any,
    method: str,
    function: Callable[..., Any],
    annotations: ToolAnnotations | None = None,
) -> Tool[Any]:
    """Wrap an agent method as a tool. The model sees its signature, docstring and errors."""
    requested_s = getattr(function, OPTIONS, {}).get("timeout") or 0
    timeout_s = None if getattr(function, DURABLE, False) else CALL_S + requested_s

    async def call(*args: Any, **kwargs: Any) -> Any:
        id_ = fitting_id(request_id.get())
        once = proxy.options(request_id=id_, retry=AGAIN, timeout=timeout_s)
        try:
            return await getattr(once, method)(*args, **kwargs)
        except AgentError as error:
            raise ToolFailed(tool_failure(error)) from error

    whole = call_signature(function)
    parameters = list(whole.parameters.values())[1:]
    vars(call)["__signature__"] = whole.replace(parameters=parameters)
    call.__annotations__ = _annotations(function, method)
    call.__doc__ = function.__doc__
    return Tool(call, name=method, takes_ctx=False, annotations=annotations)


def _annotations(function: Callable[..., Any], method: str) -> dict[str, Any]:
    """Return the types from which the schema of a tool is made. Raises `UsageError`."""
    annotations: dict[str, Any] = {}
    for name, hint in function_hints(function).items():
        reader = typed.reader(hint)
        if reader is None or not reader.unresolved:
            annotations[name] = hint.evaluated().annotation
        elif name != "return":
            raise UsageError(
                f"the tool {method!r} has a parameter of the type {reader.unresolved[0]!r}, which "
                "does not exist at run time: import it outside of `if TYPE_CHECKING:`"
            )
    holder = SimpleNamespace(__annotations__=annotations)  # evaluates the strings inside them
    return get_type_hints(holder, inspect.unwrap(function).__globals__, include_extras=True)
