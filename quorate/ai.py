"""Durable chats, and Pydantic AI agents whose model requests and tool calls are durable steps.

Install the extra `ai` to use this module. See `docs/reference/chat.md`.
"""

from quorate.core.system.lazy_imports import load_deferred_imports

try:
    from quorate.hosts.ai.chat import Chat
    from quorate.hosts.ai.delegation import specialist
    from quorate.hosts.ai.durable_backend import durable
    from quorate.hosts.ai.events import (
        ApprovalDecision,
        ApprovalRequest,
        ChatEvent,
        ChatEvents,
        End,
        PartialOutput,
        Retraction,
        TextDelta,
        ThinkingDelta,
        ToolCall,
        ToolProgress,
        ToolResult,
        events_of,
    )
    from quorate.hosts.ai.fake_provider import StandIn
    from quorate.hosts.ai.tools import tools_of
    from quorate.hosts.ai.values import Answer, Approval, ChatMessage, Question, Reply, Usage
    from quorate.hosts.ai.web.app import ChatApp

    load_deferred_imports()
except ModuleNotFoundError as error:
    if not (error.name or "").startswith(("pydantic", "starlette")):
        raise
    raise ModuleNotFoundError(
        'quorate.ai requires Pydantic AI: in a checkout of quorate, run pip install ".[ai]"',
        name=error.name,
    ) from error

__all__ = [
    "Answer",
    "Approval",
    "ApprovalDecision",
    "ApprovalRequest",
    "Chat",
    "ChatApp",
    "ChatEvent",
    "ChatEvents",
    "ChatMessage",
    "End",
    "PartialOutput",
    "Question",
    "Reply",
    "Retraction",
    "StandIn",
    "TextDelta",
    "ThinkingDelta",
    "ToolCall",
    "ToolProgress",
    "ToolResult",
    "Usage",
    "durable",
    "events_of",
    "specialist",
    "tools_of",
]
