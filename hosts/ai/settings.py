"""Validates a chat's options, and builds its Pydantic AI agent.

`Chat.configure` overrides `args`, which override class attributes. Loading a provider's client
takes seconds, so it happens in a thread, and all chats on a host share the result.
"""

import asyncio
import difflib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, Final, cast
from weakref import WeakKeyDictionary

import pydantic_ai
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.models import Model, infer_model
from pydantic_ai.toolsets import AbstractToolset, FunctionToolset

from quorate.core.calls.retry import Retry, retry_of
from quorate.core.coordination.guards.limit import Limit
from quorate.core.errors import UsageError
from quorate.core.structures.type_guards import is_dict
from quorate.hosts.ai.delegation import Specialist
from quorate.hosts.ai.durable_backend import TRIES
from quorate.hosts.ai.public_errors import log
from quorate.hosts.ai.tools import AgentTools, as_tool
from quorate.hosts.api.agent import Agent, AgentServices
from quorate.hosts.node.host import host_of

WHEN_LONG: Final = ("summarise", "cut", "refuse")
_MODELS: WeakKeyDictionary[object, dict[str, Model]] = WeakKeyDictionary()
"""Models by host and name. Each host has its own, because connections belong to one event loop."""


@dataclass(frozen=True)
class Settings:
    """The validated options of a chat. `Chat` documents them."""

    model: str | Model
    instructions: str
    tools: Sequence[Any]
    output: Any
    model_settings: Mapping[str, Any] | None
    ask_first: Sequence[str]
    approve_within_s: float
    when_unapproved: str
    context_chars_max: int
    when_long: str
    requests_max: int
    budget: Limit | None
    retry: Retry


NAMES: Final = tuple(one.name for one in fields(Settings))


def settings_of(chat: Agent, changed: Mapping[str, Any] | None = None) -> Settings:
    """Return a chat's options. `changed` is None for a chat that starts. Raises `UsageError`."""
    args = {**chat.args, **(changed or {})}
    for key in changed or ():
        if key not in NAMES:
            raise UsageError(
                f"chat {chat.name!r} has no setting {key!r:.60}; it has {', '.join(NAMES)}"
            )
    for key in chat.args:
        if key not in NAMES and (near := difflib.get_close_matches(key, NAMES, 1, 0.85)):
            raise UsageError(f"chat {chat.name!r}: args has {key!r}; did you mean {near[0]!r}?")
    given: dict[str, Any] = {name: args.get(name, getattr(chat, name)) for name in NAMES}

    def need(name: str, kinds: Any, what: str, fits: Callable[[Any], object] | None = None) -> None:
        value = given[name]
        if not isinstance(value, kinds) or (fits is not None and not fits(value)):
            raise UsageError(f"chat {chat.name!r}: {name} must be {what}, not {value!r:.60}")

    need("model", (str, Model), "a name such as 'anthropic:claude-sonnet-5-5', or 'test'", bool)
    need("instructions", str, "a string")
    need("tools", (list, tuple), "a list")
    need(
        "ask_first",
        (list, tuple),
        "a list of tool names",
        lambda value: all(isinstance(name, str) and name for name in value),
    )
    need("model_settings", (Mapping, type(None)), "a dictionary")
    need("when_unapproved", str, "'wait' or 'deny'", ("wait", "deny").__contains__)
    need("when_long", str, f"one of {', '.join(WHEN_LONG)}", WHEN_LONG.__contains__)
    need(
        "approve_within_s",
        (int, float),
        "a positive number of seconds",
        lambda value: 0 < value < 1e9,
    )
    for name in ("context_chars_max", "requests_max"):
        need(name, int, "a number above 0", lambda value: value > 0)
    if isinstance(given["budget"], str):
        given["budget"] = {"name": given["budget"]}
    if given["budget"] is not None:
        need(
            "budget",
            Mapping,
            "the name of a limit, or a dictionary of name, amount and per",
            lambda value: {"name"} <= set(value) <= {"name", "amount", "per"},
        )
        given["budget"] = host_of(chat).limit(**cast(Any, given["budget"]))
    retry = TRIES if callable(given["retry"]) else given["retry"]  # a subclass's own method
    try:
        is_plain = isinstance(given["retry"], Mapping)
        given["retry"] = Retry(**cast(Any, retry)) if is_plain else retry_of(retry) or Retry(1)
    except (UsageError, TypeError) as error:
        problem = f"chat {chat.name!r}: retry is not a valid policy: {error}"
        if changed is None or "retry" in changed:
            raise UsageError(problem) from error
        # The stored args of a chat from before 0.3.0 may use the name for something else.
        log.warning("%s; the default applies", problem)
        given["retry"] = TRIES
    return Settings(**given)


async def model_of(settings: Settings, host: object) -> Model:
    """Return the chat's model, and load it if necessary. Raises `UsageError`."""
    name = settings.model
    if not isinstance(name, str):
        return name
    if name == "test":
        return infer_model(name)
    known = _MODELS.setdefault(host, {})
    if name not in known:
        try:
            known.setdefault(name, await asyncio.to_thread(_load, name))
        except (pydantic_ai.UserError, ImportError, ValueError) as error:
            raise UsageError(f"the model {name!r:.100} cannot be used: {error}") from error
    return known[name]


def _load(name: str) -> Model:
    model = infer_model(name)
    _ = model.profile, model.context_window  # they load tables when they are first read
    return model


async def agent_of(
    chat: Agent,
    services: AgentServices,
    settings: Settings,
    own: Sequence[AbstractCapability[Any]],
) -> pydantic_ai.Agent[Any, Any]:
    """Build the Pydantic AI agent for one answer.

    Args:
        own: The chat's own capabilities, which precede those in its `tools`.

    Raises:
        UsageError: The model or a tool cannot be used.
    """
    functions: list[Any] = []
    sets: list[AbstractToolset[Any]] = []
    capabilities = list(own)
    for tool in settings.tools:
        if isinstance(tool, AgentTools):
            functions += tool.bound(chat.agents, {**chat.args, "chat": chat.name})
        elif isinstance(tool, Specialist):
            functions.append(tool.bound(chat))
        elif isinstance(tool, str):
            functions.append(_named(tool, services))
        elif isinstance(tool, AbstractToolset):
            sets.append(cast("AbstractToolset[Any]", tool))
        elif isinstance(tool, AbstractCapability):
            capabilities.append(cast("AbstractCapability[Any]", tool))
        else:
            functions.append(tool)
    output: Any = settings.output
    if is_dict(output):
        try:
            output = pydantic_ai.StructuredDict(output)
        except pydantic_ai.UserError as error:
            raise UsageError(f"chat {chat.name!r}: output cannot be used: {error}") from error
    return pydantic_ai.Agent(
        await model_of(settings, chat.agents),
        name="answer",
        instructions=settings.instructions or None,
        output_type=output,
        deps_type=type(chat),
        model_settings=cast(Any, settings.model_settings),
        toolsets=[FunctionToolset[Any](functions, id="tools"), *sets],
        capabilities=capabilities,
    )


def _named(text: str, services: AgentServices) -> pydantic_ai.Tool[Any]:
    name, _, method = text.rpartition(".")
    found = services.method_of(name, method) if name else None
    if found is None:
        raise UsageError(
            f"the tool {text!r:.100} is not 'name.method' of an existing agent whose class this "
            "host knows"
        )
    return as_tool(services.agents.get(name), method, found.function)
