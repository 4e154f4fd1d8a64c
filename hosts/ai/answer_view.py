"""The events that a page shows for an answer, and how a stored exchange keeps them.

Invariant: an exchange's view renders to the same message as the events that were streamed. It
omits every value that the exchange's messages have, so it adds little to their size.
"""

from __future__ import annotations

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

from quorate.hosts.ai import conversation, stored_events
from quorate.hosts.ai.conversation import Event, exchange, messages_of
from quorate.hosts.ai.events import PAGE, TextDelta, ThinkingDelta, ToolProgress
from quorate.hosts.ai.partial_answer import FAILED, STOPPED
from quorate.hosts.ai.question_ids import VIEW, digest
from quorate.hosts.ai.stored_events import PAGE_BYTES_MAX, Stored, fitting, fitting_args, stored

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
        event: Stored = piece | piece.get(PAGE, {})
        event.pop(PAGE, None)
        if event["kind"] == "args":  # without them, the call only shows its arguments later
            return event if self._take(event["delta"], free_bytes=0) else event | {"delta": ""}
        for field in ("args", "content", "metadata", "url", "details"):
            if field not in event or self._take(event[field]):
                continue
            if field not in piece:
                del event[field]
            elif field in piece.get(PAGE, ()) and self._take(piece[field]):
                event[field] = piece[field]
            else:
                shorten = fitting_args if field == "args" else fitting
                event[field] = shorten(piece[field], SHORT_BYTES)[0]
        return event

    def _take(self, value: object, free_bytes: int = SHORT_BYTES) -> bool:
        size_bytes = len(to_json(value))
        if size_bytes > max(free_bytes, self._left_bytes):
            return False
        self._left_bytes -= size_bytes
        return True


def ending_event(*, is_stopped: bool) -> Stored:
    """Return the last event of the view of an answer that has ended early."""
    return {"kind": "ending", "description": STOPPED if is_stopped else FAILED}


def output_events(output: object) -> Iterator[Stored]:
    """Yield the last event of the view of an answer with structured output."""
    if not isinstance(output, str):
        yield {"kind": "output", "output": fitting(output, PAGE_BYTES_MAX)[0]}


def view_of(pieces: Iterable[Stored]) -> list[Stored]:
    """Return the page's form of stored events, with the deltas of each block joined."""
    view: list[Stored] = []
    deltas: dict[int, list[str]] = {}
    for event in map(PageBudget().shown, pieces):
        field = _delta_field(event)
        if field and view and view[-1] | {field: ""} == event | {field: ""}:
            deltas.setdefault(len(view) - 1, [view[-1][field]]).append(event[field])
        elif event["kind"] != ToolProgress.kind:  # the call's result replaces it
            view.append(event)
    for index, texts in deltas.items():
        view[index][_delta_field(view[index])] = "".join(texts)
    return view


def _delta_field(event: Stored) -> str:
    is_text = event["kind"] in (TextDelta.kind, ThinkingDelta.kind)
    return "text" if is_text else "delta" if "delta" in event else ""


def with_view(event: Event, view: Sequence[Stored], bytes_max: int) -> Event:
    """Return an exchange with its view, or without one if both cannot fit."""
    messages = messages_of(event)
    for packed in (_packed(view, _values(messages)), view):
        marked = _with_metadata(messages, packed)
        # A clipped message has lost the values that the view refers to.
        fitted = conversation.fitting(marked, bytes_max) if packed is view else exchange(marked)
        if len(fitted["exchange"].encode()) <= bytes_max:
            return event | fitted
    return event | exchange(_with_metadata(messages, None))


def _with_metadata(messages: Sequence[ModelMessage], view: object) -> list[ModelMessage]:
    metadata = {**(messages[0].metadata or {}), VIEW: view}
    return [replace(messages[0], metadata=metadata), *messages[1:]]


def _values(messages: Sequence[ModelMessage]) -> dict[str, Any]:
    """Return the values of the messages that a view can refer to, by their digests."""
    values: list[Any] = []
    for part in (part for message in messages for part in message.parts):
        if isinstance(part, BaseToolCallPart):
            values += [part.args, part.args_as_dict()]
        elif isinstance(part, FilePart):
            values.append(part.content.data_uri)
        elif not isinstance(part, UserPromptPart):
            values += [getattr(part, "content", None), getattr(part, "metadata", None)]
    plain = (fitting(value, PAGE_BYTES_MAX)[0] for value in values if value)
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
    packed: list[Stored] | None = (messages[0].metadata or {}).get(VIEW) if messages else None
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
            elif isinstance(part, UserPromptPart) and number:  # a tool has returned it
                yield from stored_events.file_events(part.content)
            yield from stored_events.ending_events(part, name)
    if responses := [message for message in messages if isinstance(message, ModelResponse)]:
        yield stored_events.metadata_event(responses[-1])
