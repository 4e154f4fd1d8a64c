"""The values that a chat returns to its callers."""

from collections.abc import AsyncIterator, Awaitable
from typing import Any, Literal, NamedTuple, Protocol

from quorate.hosts.runs.result_metadata import NoteMixin

Role = Literal["user", "assistant", "tool", "note"]


class ChatMessage(NamedTuple):
    """One message of a conversation.

    The role "note" marks where earlier ones were summarised or cut.
    """

    number: int
    role: Role
    text: str


class Usage(NamedTuple):
    """The tokens of all completed model requests for one answer."""

    input_tokens: int
    output_tokens: int


class _ReplyFields(NamedTuple):
    output: Any
    usage: Usage


class Reply(_ReplyFields, NoteMixin):
    """An answer: a named tuple of the `output`, in the chat's output type, and the `usage`."""

    @property
    def finish_reason(self) -> str | None:
        """Why the model stopped: "stop", or "length", "content_filter" or "error" if cut off.

        It is not part of the tuple, so it is None in a copy that you store or send on.
        """
        return self._note or None


class Question(NamedTuple):
    """A question that is being answered or is waiting."""

    run: str
    """The ID of the answer's run. `host.runs.get(run).pieces()` streams its tokens."""
    text: str
    """The first 1000 characters of the question."""


class Approval(NamedTuple):
    """A tool call that waits for `Chat.approve`."""

    call_id: str
    tool: str
    args: dict[str, Any]
    run: str


class Answer(Awaitable[Reply], Protocol):
    """The result of `Chat.say`.

    Use `async for` to stream its tokens, or await it for the `Reply`.
    """

    def __aiter__(self) -> AsyncIterator[str]: ...
    async def __anext__(self) -> str: ...
    @property
    def cursor(self) -> int:
        """The number of tokens read. `options(request_id=..., after=cursor)` resumes there."""
        ...
