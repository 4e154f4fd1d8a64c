"""Converts a conversation to the JSON values of `Chat.export`, and back.

An exchange contains its files if they are small. Otherwise it refers to them, and follows one value
`{"file": key, "data": base64}` for each of their parts.
"""

import re
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator
from typing import Any, Final

from quorate.core.errors import UsageError
from quorate.hosts.ai import files
from quorate.hosts.ai.conversation import Conversation, Event, entry_of, exchange, messages_of
from quorate.hosts.ai.transcript import PAGE_EVENTS, Transcript

PAGE_CHARS: Final = 200_000
_PART: Final = re.compile(r"[0-9a-f]{32}/\d{1,4}")


async def exported(transcript: Transcript, conversation: Conversation) -> AsyncIterator[Event]:
    """Yield the entries with their files."""
    for entry in conversation.entries:
        if not entry.files:
            yield entry.event
            continue
        messages = messages_of(entry.event)
        parts = await transcript.parts(messages)
        if sum(file.size_bytes for file in entry.files) <= files.PART_BYTES:
            yield exchange(files.attached(messages, parts))
            continue
        for key, data in parts.items():
            yield {"file": key.removeprefix(files.FILES), "data": b64encode(data).decode()}
        yield entry.event


async def pages(events: AsyncIterator[Event]) -> AsyncIterator[list[Event]]:
    """Yield the events in batches that one turn can write."""
    page: list[Event] = []
    chars = 0
    async for event in events:
        more = sum(len(str(value)) for value in event.values())
        if page and (len(page) == PAGE_EVENTS or chars + more > PAGE_CHARS):
            yield page
            page = []
            chars = 0
        page.append(event)
        chars += more
    if page:
        yield page


def imported(value: Any, place: int) -> tuple[Event | None, dict[str, bytes]]:
    """Return the event, if any, and the parts of files in an exported value.

    Raises:
        UsageError: The value is invalid at this position.
    """
    match value:
        case {"file": str(key), "data": str(data)} if _PART.fullmatch(key):
            try:
                return None, {files.FILES + key: b64decode(data, validate=True)}
            except ValueError as error:
                raise UsageError(f"the file {key} cannot be read: {error}") from error
        case _:
            event = entry_of(value, place).event
            parts = files.parts_of(messages := messages_of(event))
            return exchange(files.detached(messages, parts)) if parts else event, parts
