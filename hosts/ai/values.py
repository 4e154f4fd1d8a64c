"""What a chat gives to its callers. Pure."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable
from typing import Any, Literal, NamedTuple, Protocol

Role = Literal["user", "assistant", "tool", "note"]


class ChatMessage(NamedTuple):
    """One message of a conversation; a note says that earlier ones were summarised or cut."""

    number: int
    role: Role
    text: str


class Usage(NamedTuple):
    """Of all requests that ended for one answer."""

    input_tokens: int
    output_tokens: int


class Reply(NamedTuple):
    """The end of an answer."""

    output: Any
    usage: Usage


class Question(NamedTuple):
    """One that is being answered, or waits its turn."""

    run: str
    """`host.runs.get(run).pieces()` are the tokens of its answer."""
    text: str
    """Its first thousand characters."""


class Approval(NamedTuple):
    """A call of a tool that waits for `Chat.approve`."""

    call_id: str
    tool: str
    args: dict[str, Any]
    run: str


class Answer(Awaitable[Reply], Protocol):
    """`async for`: its tokens; `await`: the reply."""

    def __aiter__(self) -> AsyncIterator[str]: ...
    async def __anext__(self) -> str: ...
    @property
    def cursor(self) -> int:
        """How many tokens were read: `options(request_id=, after=cursor)` goes on there."""
        ...
