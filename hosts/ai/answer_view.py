"""The events that a page shows for an answer, and how a stored exchange keeps them.

Invariant: an exchange's view renders to the same message as the events that were streamed. It
omits every value that the exchange's messages have, so it adds little to their size.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from pydantic_ai.messages import (
    BaseToolCallPart,
    BaseToolReturnPart,
    FilePart,
    ModelMessage,
    ModelResponse,
    TextPart,
    ThinkingPart,
    UserPromptPart,
)
from pydantic_core import to_json

from quorate.hosts.ai import stored_events
from quorate.hosts.ai.conversation import CLIPPED_CHARS, Event, clip, exchange, messages_of
from quorate.hosts.ai.events import (
    ApprovalDecision,
    ApprovalRequest,
    TextDelta,
    ThinkingDelta,
    ToolProgress,
)
from quorate.hosts.ai.files import all_parts, map_parts
from quorate.hosts.ai.question_ids import digest, set_view, view_in
from quorate.hosts.ai.stored_events import PAGE_BYTES_MAX, Stored, bounded, bounded_args, stored

SHORT_BYTES: Final = 1000
"""What a page gets of a value once the answer has used up `PAGE_BYTES_MAX`."""
VALUE_FIELDS: Final = ("text", "delta", "args", "content", "metadata", "url", "details", "output")
REFERENCE_BYTES: Final = 40
"""A shorter value is stored in the view itself."""


class PageBudget:
    """Shortens the large values of one answer. The same events always give the same result."""

    def __init__(self) -> None:
        self._left_bytes = PAGE_BYTES_MAX

    def shown(self, piece: Stored) -> Stored:
        """Return the page's form of a stored event, with the longest values that still fit."""
        event = stored_events.page_form(piece)
        if event["kind"] == "args":  # without them, the call only shows its arguments later
            return event if self._take(event["delta"], free_bytes=0) else event | {"delta": ""}
        if event["kind"] in (ApprovalRequest.kind, ApprovalDecision.kind):
            return event  # the user must see what is to be approved
        for field in ("args", "content", "metadata", "url", "details"):
            if field not in event or self._take(event[field]):
                continue
            value = piece.get(field, event[field])  # a typed event has a shorter form
            if field not in ("args", "content"):
                del event[field]
            elif self._take(value):
                event[field] = value
            else:
                event[field] = (bounded_args if field == "args" else bounded)(value, SHORT_BYTES)[0]
        return event

    def _take(self, value: object, free_bytes: int = SHORT_BYTES) -> bool:
        size_bytes = len(to_json(value))
        if size_bytes > max(free_bytes, self._left_bytes):
            return False
        self._left_bytes -= size_bytes
        return True


def ending_event(mark: str) -> Stored:
    """Return the last event of the view of an answer that has ended early."""
    return {"kind": "ending", "description": mark}


def output_events(output: object) -> Iterator[Stored]:
    """Yield the last event of the view of an answer with structured output."""
    if not isinstance(output, str):
        yield {"kind": "output", "output": bounded(output, PAGE_BYTES_MAX)[0]}


def view_of(pieces: Iterable[Stored]) -> list[Stored]:
    """Return the page's form of stored events, with the deltas of each block joined."""
    view: list[Stored] = []
    deltas: dict[int, list[str]] = {}
    for event in map(PageBudget().shown, pieces):
        field = _delta_field(event)
        if field and view and view[-1] | {field: ""} == event | {field: ""}:
            deltas.setdefault(len(view) - 1, [view[-1][field]]).append(event[field])
        elif event["kind"] not in (ToolProgress.kind, "mark"):  # a later event replaces those
            view.append(event)
    for index, parts in deltas.items():
        view[index][_delta_field(view[index])] = "".join(parts)
    return view


def _delta_field(event: Stored) -> str:
    is_text = event["kind"] in (TextDelta.kind, ThinkingDelta.kind)
    return "text" if is_text else "delta" if "delta" in event else ""


def with_view(event: Event, view: Sequence[Stored], bytes_max: int, *, has_hooks: bool) -> Event:
    """Return an exchange with its view, unless both cannot fit or a hook has redacted its text."""
    messages = messages_of(event)
    if not (has_hooks and _has_other_text(view, messages)):
        # The view has what was clipped from the results. Only those give way to it.
        for chars in (None, *CLIPPED_CHARS[1:3]):
            kept = [_with_clipped_results(message, chars) for message in messages]
            marked = exchange([set_view(kept[0], _packed(view, _values(kept))), *kept[1:]])
            if len(marked["exchange"].encode()) <= bytes_max:
                return event | marked
    return event | exchange([set_view(messages[0], None), *messages[1:]])


def _has_other_text(view: Sequence[Stored], messages: Sequence[ModelMessage]) -> bool:
    kept = "".join(value for value in _values(messages).values() if isinstance(value, str))
    return any(event[field] not in kept for event in view if (field := _delta_field(event)))


def _with_clipped_results(message: ModelMessage, chars: int | None) -> ModelMessage:
    def clipped(part: Any) -> Any:
        if chars and part.part_kind == "tool-return" and len(str(part.content)) > chars:
            return replace(part, content=clip(part.content, chars))
        return part

    return map_parts(clipped, message)


def _values(messages: Sequence[ModelMessage]) -> dict[str, Any]:
    """Return the values of the messages that a view can refer to, by their digests."""
    values: list[Any] = []
    for part in all_parts(messages):
        if isinstance(part, BaseToolCallPart):
            values += [part.args, part.args_as_dict()]
        elif isinstance(part, FilePart):
            values.append(part.content.data_uri)
        elif not isinstance(part, UserPromptPart):
            values += [getattr(part, "content", None), getattr(part, "metadata", None)]
    plain = (bounded(value, PAGE_BYTES_MAX)[0] for value in values if value)
    return {digest(value): value for value in plain}


def _packed(view: Sequence[Stored], values: dict[str, Any]) -> list[Stored]:
    packed: list[Stored] = []
    for event in view:
        large = (name for name in VALUE_FIELDS if len(str(event.get(name))) > REFERENCE_BYTES)
        same = {name: key for name in large if (key := digest(event[name])) in values}
        rest = {name: value for name, value in event.items() if name not in same}
        packed.append(rest | {"same": same} if same else rest)
    return packed


def stored_view(messages: Sequence[ModelMessage]) -> list[Stored] | None:
    """Return the view that was stored with an exchange, if it has a complete one."""
    packed: list[Stored] | None = view_in(messages[0]) if messages else None
    if packed is not None:
        values = _values(messages)
        with suppress(KeyError):  # a program has edited the exported messages
            return [
                event | {name: values[key] for name, key in event.get("same", {}).items()}
                for event in packed
            ]
    return None


def derived_view(messages: Sequence[ModelMessage]) -> list[Stored]:
    """Return the view of an answer that has none, such as an imported one."""
    return view_of(_events(messages))


def _events(messages: Sequence[ModelMessage]) -> Iterator[Stored]:
    visibility: dict[str, str | None] = {}
    for number, message in enumerate(messages):
        is_public = True
        for index, part in enumerate(message.parts):
            name = f"{number}.{index}"
            if isinstance(part, TextPart | ThinkingPart) and part.content:
                kind = TextDelta if isinstance(part, TextPart) else ThinkingDelta
                yield stored(kind(name, part.content))
            elif isinstance(part, BaseToolCallPart):
                visibility[part.tool_call_id] = part.ui_visibility
                yield from stored_events.call_events(part)
                if part.tool_name.startswith("final_result"):
                    yield from output_events(part.args_as_dict())
            elif isinstance(part, BaseToolReturnPart):
                yield from stored_events.result_events(part, visibility.get(part.tool_call_id))
                is_public &= visibility.get(part.tool_call_id) in (None, "public")
            elif isinstance(part, UserPromptPart) and number and is_public:  # from a tool
                yield from stored_events.file_events(part.content)
            yield from stored_events.ending_events(part, name)
    if responses := [message for message in messages if isinstance(message, ModelResponse)]:
        yield stored_events.metadata_event(responses[-1])
