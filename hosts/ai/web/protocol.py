"""What the two browser protocols have in common: a parsed request, and a writer of one answer."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final, Literal, NamedTuple, cast

from pydantic_ai.messages import (
    BinaryContent,
    ModelMessage,
    TextContent,
    UserPromptPart,
)
from pydantic_ai.ui import UIEventStream

from quorate.core.errors import LimitExceeded, UsageError
from quorate.hosts.ai.values import Approval

Json = dict[str, Any]
Content = list[str | BinaryContent]
ITEMS_MAX: Final = 20_000


class Decision(NamedTuple):
    """The user's answer to an approval request."""

    approval_id: str
    ok: bool
    reason: str = ""
    args: Json | None = None


@dataclass
class ChatPost:
    """The parts of a request body that the server uses."""

    message_id: str
    """The ID of the newest user message."""
    content: Content
    is_last: bool
    """Whether that message is the last one in the body."""
    decisions: list[Decision] = field(default_factory=list[Decision])
    action: Literal["ask", "ask or edit", "edit", "regenerate"] = "ask"
    """With "ask or edit", a known message that has a new content is an edit."""
    request_id: str = ""
    """Differs for each action of the user, if the browser sends it."""
    answer_id: str = ""
    """The message to regenerate, if the browser names it."""
    shown: list[Json] = field(default_factory=list[Json])
    """The browser's messages up to the question. They go back to it, and never to the model."""
    run_input: Any = None


def newest_question(body: Json) -> tuple[list[Any], int]:
    """Return the messages of a body, and the index of the newest user message."""
    messages: list[Any] = field_of(body, "messages", list)
    for index in reversed(range(len(messages))):
        if field_of(messages[index], "role", str) == "user":
            return messages, index
    raise UsageError("the body's 'messages' must contain a user message")


def field_of(value: Any, name: str, kind: type) -> Any:
    """Return a field of a JSON object. Raises `UsageError` unless it has this type."""
    item = cast(Json, value).get(name) if isinstance(value, dict) else None
    if not isinstance(item, kind):
        raise UsageError(f"expected a {kind.__name__} in the field {name!r}")
    return item


def check_count(items: int, what: str) -> None:
    """Raise `LimitExceeded` if validating this many items would stall the event loop."""
    if items > ITEMS_MAX:
        raise LimitExceeded(f"the request has {items} {what}: send at most {ITEMS_MAX}")


def content_of(messages: Sequence[ModelMessage]) -> Content:
    """Return the text and the inline files of a user message.

    Links are refused, because the host or the provider would fetch them with its own access.
    """
    content: Content = []
    parts = (part for message in messages for part in message.parts)
    for prompt in (part.content for part in parts if isinstance(part, UserPromptPart)):
        for item in [prompt] if isinstance(prompt, str) else prompt:
            if isinstance(item, BinaryContent):
                content.append(BinaryContent(item.data, media_type=item.media_type))
            elif not isinstance(item, str | TextContent):
                raise UsageError("an attachment must be sent inline, as base64, and not as a link")
            elif (text := item if isinstance(item, str) else item.content).strip():
                content.append(text)
    if not content:
        raise UsageError("the newest user message is empty")
    return content


class Protocol(ABC):
    """A browser protocol. An instance writes one response, with Pydantic AI's event stream."""

    chat_id_field: ClassVar[str]
    """The field of a request body that holds the conversation ID."""
    id_fields: ClassVar[tuple[str, ...]]
    """The fields of events in which Pydantic AI puts random IDs."""
    stream: UIEventStream[Any, Any, Any, Any]

    @abstractmethod
    def __init__(self, chat_id: str, answer_id: str, posted: ChatPost | None, version: int) -> None:
        """Prepare to write the answer `answer_id`. `posted` is None for a GET request."""

    @staticmethod
    @abstractmethod
    def parse(body: Any) -> ChatPost:
        """Read a request body. Raises `ValueError` if it is invalid."""

    @staticmethod
    @abstractmethod
    def dump(messages: Sequence[ModelMessage], prefix: str) -> list[Json]:
        """Convert messages to the browser's format, with IDs that start with `prefix`."""

    @abstractmethod
    def snapshot(self, messages: list[Json], *, drops_thinking: bool) -> list[Any] | None:
        """Return the events that replace the browser's messages, if the protocol has such."""

    @abstractmethod
    def reset_step(self) -> list[Any] | None:
        """Return the events that discard the current step, or None if that takes a snapshot."""

    @abstractmethod
    def progress(self, call_id: str, text: str, *, live: bool) -> Any:
        """Return the event for the text of a running call. It is not `live` before a pause."""

    @abstractmethod
    def output(self, value: Any) -> Any:
        """Return the event for the structured output so far."""

    @abstractmethod
    def set_finish_reason(self, event: Any, reason: str) -> None:
        """Record why the model stopped, if `event` is the protocol's final event."""

    @abstractmethod
    def decided(self, approval_id: str, call_id: str, ok: bool | None) -> list[Any]:
        """Return the events for a decided call that waits for the decisions on other calls.

        `ok` is None if the decision has not been read yet.
        """

    @abstractmethod
    def paused(self, asks: dict[str, Approval]) -> AsyncIterator[Any]:
        """Yield the last events of a response that asks for approvals, given by their IDs."""

    @abstractmethod
    def stopped(self) -> AsyncIterator[Any]:
        """Yield the last events of an answer that was cancelled."""


def numbered(messages: Sequence[Any], prefix: str) -> list[Json]:
    """Convert a protocol's messages to JSON, with IDs that are the same in every process."""
    return [
        one.model_dump(mode="json", by_alias=True, exclude_none=True) | {"id": f"{prefix}{number}"}
        for number, one in enumerate(messages)
    ]
