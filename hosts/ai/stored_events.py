"""Converts the parts of Pydantic AI's messages to the stored form of an answer's events.

What only a page needs is in an event's field "page". An event that only a page needs is stored as
an empty text delta, which other readers count but do not show.
"""

import json
from collections.abc import Iterator
from typing import Any, Final

from pydantic_ai.messages import (
    BaseToolCallPart,
    BaseToolReturnPart,
    BinaryContent,
    FilePart,
    ModelResponse,
    NativeToolCallPart,
    TextPart,
)
from pydantic_core import to_json

from quorate.hosts.ai import files
from quorate.hosts.ai.events import PAGE, ChatEvent, TextDelta, ToolCall, ToolResult
from quorate.hosts.ai.question_ids import PRIVATE
from quorate.hosts.user_code.value_validation import encoded

VALUE_BYTES_MAX: Final = 64 * 1024
"""Arguments and results whose JSON is larger are truncated in typed events."""
PAGE_BYTES_MAX: Final = 800_000
"""The size of all values that a page gets whole in one answer. They must fit a stored exchange."""
REDACTED: Final = "[REDACTED]"
NO_RESULT: Final = "The answer ended before this call returned."
MCP_RESULT_KEYS: Final = ("mcp_app", "mcp_result")
"""Keys under which the metadata of a result repeats the result."""
Stored = dict[str, Any]


def stored(event: ChatEvent) -> Stored:
    """Return the stored form of an event."""
    return {"kind": event.kind, **vars(event)}


def for_page(kind: str, part: str = "", /, **fields: object) -> Stored:
    """Return the stored form of an event that only a page gets."""
    return stored(TextDelta(part, "")) | {PAGE: {"kind": kind, **fields}}


def page_form(event: Stored) -> Stored:
    """Return a stored event as a page gets it."""
    fields: Stored = event | event.get(PAGE, {})
    fields.pop(PAGE, None)
    return fields


def call_events(part: BaseToolCallPart[Any], **page: object) -> Iterator[Stored]:
    """Yield the event of a call, with these fields for a page, unless the call is private."""
    if part.ui_visibility != "private":
        args, truncated = bounded_args(part.args_as_dict())
        page |= _page_fields(args=part.args_as_dict()) if truncated else {}
        if isinstance(part, NativeToolCallPart):
            page["native"] = True
        yield _with_page(ToolCall(part.tool_call_id, part.tool_name, args, truncated), page)


def result_events(part: BaseToolReturnPart[Any], call_visibility: str | None) -> Iterator[Stored]:
    """Yield the event of a result, unless its call is private."""
    visibility = part.ui_visibility or call_visibility
    if visibility == "private":
        return
    value: Any = part.content
    metadata: Any = part.metadata
    if visibility == "redacted":
        value = REDACTED
        if any(key in getattr(metadata, "keys", tuple)() for key in MCP_RESULT_KEYS):
            metadata = None
    content, truncated = bounded(value)
    page = _page_fields(content=value) if truncated else {}
    if metadata:  # it may hold sources and data parts
        page = _page_fields(**page, metadata=metadata) or page
    if truncated and part.files:  # the start of their base64 would be of no use
        content, _ = bounded(files.shown([part.model_response_str(), *part.files]))
    result = ToolResult(part.tool_call_id, part.tool_name, content, part.outcome, truncated)
    yield _with_page(result, page)


def file_events(content: Any, name: str = "") -> Iterator[Stored]:
    """Yield an event for each file that the model or a tool has produced."""
    for item in content if type(content) in (list, tuple) else [content]:
        if isinstance(item, BinaryContent):
            event = for_page("file", name, **_page_fields(url=item.data_uri))
            event[PAGE]["description"] = files.shown(item)
            yield event


def ending_events(part: object, name: str) -> Iterator[Stored]:
    """Yield what is known only once the model has completed a part with this name."""
    if isinstance(part, FilePart):
        yield from file_events(part.content, name)
    elif isinstance(part, TextPart) and part.citations:
        details = {"provider_name": part.provider_name, "provider_details": part.provider_details}
        yield for_page(
            "citations", name, **_page_fields(details={"citations": part.citations} | details)
        )


def metadata_event(response: ModelResponse) -> Stored:
    """Return the metadata of an answer's message, in the form of Pydantic AI's adapters."""
    metadata = {**(response.metadata or {}), "pydantic_ai": {"timestamp": response.timestamp}}
    metadata.pop(PRIVATE, None)
    return for_page("metadata", **_page_fields(metadata=metadata))


def _with_page(event: ChatEvent, page: Stored) -> Stored:
    return stored(event) | {PAGE: page} if page else stored(event)


def _page_fields(**fields: object) -> Stored:
    """Return the fields as JSON data, or none if they are too large for a page."""
    plain, truncated = bounded(fields, PAGE_BYTES_MAX)
    return {} if truncated else plain


def bounded(value: object, bytes_max: int = VALUE_BYTES_MAX) -> tuple[Any, bool]:
    """Return the value as JSON data, or the start of its text and True. It never fails."""
    try:
        data = to_json(value, bytes_mode="base64", inf_nan_mode="null", serialize_unknown=True)
        if len(data) <= bytes_max:
            plain = json.loads(data)
            encoded(plain, "an event")
            return plain, False
    except Exception:  # for example, a value that is nested too deeply
        return "(This value cannot be shown.)", True
    start = (value.encode() if isinstance(value, str) else data)[:bytes_max]
    return start.decode(errors="ignore"), True


def bounded_args(args: Stored, bytes_max: int = VALUE_BYTES_MAX) -> tuple[Stored, bool]:
    """Like `bounded`, for the arguments of a call, which stay a dictionary."""
    plain, truncated = bounded(args, bytes_max)
    return {"args": plain} if truncated else plain, truncated
