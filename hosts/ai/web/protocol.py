"""What the two browser protocols have in common: a parsed request, and a writer of one answer."""

import json
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final, Literal, NamedTuple, Self
from urllib.parse import quote, unquote

from pydantic_ai.messages import (
    BinaryContent,
    ModelMessage,
    TextContent,
    UserContent,
    UserPromptPart,
)
from pydantic_ai.ui import UIEventStream

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.structures.type_guards import as_dict
from quorate.hosts.ai import files
from quorate.hosts.ai.files import all_parts
from quorate.hosts.ai.values import Approval

Json = dict[str, Any]
Content = list[str | BinaryContent]
ITEMS_MAX: Final = 20_000
MARK_CHARS_MAX: Final = 1000
NAME_CHARS_MAX: Final = 255


class SseId(NamedTuple):
    """A place in an answer, which the browser gets as an event ID or an approval ID."""

    run: str
    start: int = 0
    """The number of the answer's events that earlier responses covered."""
    detail: str = "0"
    """In an event ID, the number of frames sent, or `END`. In an approval ID, the call's hash."""

    def __str__(self) -> str:
        return f"{self.start}:{self.detail}:{quote(self.run, safe='')}"

    @classmethod
    def parse(cls, text: str) -> Self:
        match text.split(":") if len(text) <= MARK_CHARS_MAX else None:
            case [start, detail, run] if start.isdecimal() and len(start + detail) < 50 and run:
                return cls(unquote(run), int(start), detail)
            case _:
                raise UsageError(f"{text!r:.80} is not an ID that this server sent")


class ContentField(NamedTuple):
    """The field of a browser's message that holds text or a file, which are stored separately."""

    owner: Json
    key: str
    is_file: bool
    name: object = None
    """The name of the file."""

    def fill(self, item: UserContent) -> None:
        """Put a stored text or file back."""
        if isinstance(item, BinaryContent):
            self.owner[self.key] = item.data_uri if self.key == "url" else item.base64
        else:
            self.owner[self.key] = files.shown(item)


def text_fields(owner: Json, key: str) -> Iterator[ContentField]:
    """Yield a field with text, unless the text is blank and therefore not stored."""
    if owner[key] is None or owner[key].strip():
        yield ContentField(owner, key, is_file=False)


class Decision(NamedTuple):
    """The user's answer to an approval request."""

    approval_id: str
    ok: bool
    reason: str = ""
    args: Json | None = None


@dataclass
class ChatPost:
    """The parts of a request body that the server uses."""

    message: Json
    """The newest user message."""
    content: Content
    is_last: bool
    """Whether that message is the last one in the body."""
    decisions: list[Decision] = field(default_factory=list)
    action: Literal["ask", "ask or edit", "edit", "regenerate"] = "ask"
    """With "ask or edit", a known message with a new content is an edit if `shown` says so."""
    request_id: str = ""
    """Differs for each action of the user, if the browser sends it."""
    answer_id: str = ""
    """The message to regenerate, if the browser names it."""
    names_target: bool = True
    """False if a request to regenerate only means the last answer that its page shows."""
    shown: list[Json] = field(default_factory=list)
    """The browser's messages up to the question. They go back to it, and never to the model."""
    last_seen_id: str = ""
    """The last message that the page showed before this action, if the browser names it."""
    run_input: Any = None

    @property
    def message_id(self) -> str:
        return self.message["id"]


def newest_question(body: Json) -> tuple[list[Any], int]:
    """Return the messages of a body, and the index of the newest user message."""
    messages: list[Any] = field_of(body, "messages", list)
    for index in reversed(range(len(messages))):
        if field_of(messages[index], "role", str) == "user":
            return messages, index
    raise UsageError("the body's 'messages' must contain a user message")


def field_of(value: Any, name: str, kind: type) -> Any:
    """Return a field of a JSON object. Raises `UsageError` unless it has this type."""
    item = as_dict(value).get(name)
    if not isinstance(item, kind):
        raise UsageError(f"expected a {kind.__name__} in the field {name!r}")
    return item


def check_count(items: int, what: str) -> None:
    """Raise `LimitExceeded` if validating this many items would stall the event loop."""
    if items > ITEMS_MAX:
        raise LimitExceeded(f"the request has {items} {what}: send at most {ITEMS_MAX}")


def content_of(messages: Sequence[ModelMessage], content_fields: Iterator[ContentField]) -> Content:
    """Return the text and the inline files of a user message, with the names in its fields.

    Links are refused, because the host or the provider would fetch them with its own access.
    """
    content: Content = []
    names = (field.name for field in content_fields if field.is_file)
    for prompt in (
        part.content for part in all_parts(messages) if isinstance(part, UserPromptPart)
    ):
        for item in [prompt] if isinstance(prompt, str) else prompt:
            if isinstance(item, BinaryContent):
                name = next(names, None)
                name = name[:NAME_CHARS_MAX] if isinstance(name, str) and name else None
                content.append(
                    BinaryContent(item.data, media_type=item.media_type, identifier=name)
                )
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
    needs_unique_calls: ClassVar[bool] = False
    """Whether the client takes a call with a known ID for the earlier one. Models reuse IDs."""
    stream: UIEventStream[Any, Any, Any, Any]
    answer_id: str

    @abstractmethod
    def __init__(self, chat_id: str, answer_id: str, posted: ChatPost | None, version: int) -> None:
        """Prepare to write the answer `answer_id`. `posted` is None for a GET request."""

    @staticmethod
    @abstractmethod
    def parse(body: Any) -> ChatPost:
        """Read a request body. Raises `ValueError` if it is invalid."""

    @staticmethod
    @abstractmethod
    def content_fields(message: Json) -> Iterator[ContentField]:
        """Yield the fields with a question's text and files, in the order of `content_of`."""

    @staticmethod
    @abstractmethod
    def dump(messages: Sequence[ModelMessage]) -> list[Json]:
        """Convert a question that no page has asked to the browser's format."""

    @staticmethod
    @abstractmethod
    def messages(frames: Sequence[str]) -> list[Json]:
        """Return the messages that the protocol's client builds from the frames of an answer."""

    def frame(self, event: Any) -> str:
        """Encode an event as a server-sent event."""
        return self.stream.encode_event(event)

    def snapshot(self, messages: list[Json], *, drops_thinking: bool) -> str:
        """Return the frame that replaces the browser's messages, if there is no `reset_step`."""
        raise NotImplementedError

    def metadata(self, value: Json) -> list[Any]:
        """Return the events that give the answer's message its metadata."""
        return []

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

    def decided(
        self, approval_id: str, call_id: str, ok: bool | None, reason: str = ""
    ) -> list[Any]:
        """Return the events for a decision. If `ok` is None, they only end the call's running."""
        return []

    @abstractmethod
    def paused(self, asks: dict[str, Approval]) -> AsyncIterator[Any]:
        """Yield the last events of a response that asks for approvals, given by their IDs."""

    @abstractmethod
    def stopped(self) -> AsyncIterator[Any]:
        """Yield the last events of an answer that was cancelled."""


def as_json(messages: Sequence[Any]) -> list[Json]:
    """Convert a protocol's messages to JSON."""
    return [one.model_dump(mode="json", by_alias=True, exclude_none=True) for one in messages]


def events_in(frames: Sequence[str]) -> Iterator[Json]:
    """Yield the event of each frame."""
    return (json.loads(frame.removeprefix("data: ")) for frame in frames)
