"""Renders a chat's conversation as the messages of a browser protocol."""

import asyncio
from collections.abc import Sequence
from copy import deepcopy
from typing import Any

from pydantic_ai.messages import BinaryContent, ModelMessage, ModelRequest

from quorate.hosts.ai.question_ids import MESSAGE, prompt_in
from quorate.hosts.ai.web.history import PageExchange
from quorate.hosts.ai.web.message_ids import MessageIds
from quorate.hosts.ai.web.protocol import Json, Protocol
from quorate.hosts.ai.web.renderer import Renderer


async def render(
    exchanges: Sequence[PageExchange], protocol: type[Protocol], *, until: str = ""
) -> list[Json]:
    """Return the messages of the exchanges, or only up to the question of the run `until`."""
    rendered: list[Json] = []
    ids = MessageIds([exchange.run for exchange in exchanges])
    for position, (run, question, view, is_queued) in enumerate(exchanges):
        if question is not None:
            *system, message = _question(question, protocol)
            id_ = ids.question(position, message["id"], is_queued=is_queued and run != until)
            rendered += [prompt | {"id": ids.system_prompt(position)} for prompt in system]
            rendered.append(message | {"id": id_})
        if run == until:
            break
        if view:
            renderer = Renderer(protocol("", ids.answer(position), None, version=7), run)
            await renderer.start(view)
            await renderer.close()
            rendered += renderer.protocol.messages(renderer.frames)
        await asyncio.sleep(0)
    return rendered


def _question(question: ModelMessage, protocol: type[Protocol]) -> list[Json]:
    """Return the page's own message with the stored content, or else the adapter's, without ID."""
    prompt = prompt_in(question)
    metadata = question.metadata or {}
    assert prompt is not None
    items = [prompt.content] if isinstance(prompt.content, str) else prompt.content
    message: Json = deepcopy(metadata.get(MESSAGE)) or {"id": ""}
    fields = list(protocol.content_fields(message))
    if [field.is_file for field in fields] == [isinstance(item, BinaryContent) for item in items]:
        for field, item in zip(fields, items, strict=True):
            field.fill(item)
        return [message]
    # A subclass has changed the question, its files were deleted, or no page has asked it.
    own: dict[str, Any] = {key: value for key, value in metadata.items() if "quorate." not in key}
    parts: list[Any] = [part for part in question.parts if part.part_kind == "system-prompt"]
    request = ModelRequest([*parts, prompt], metadata=own, timestamp=question.timestamp)
    *system, dumped = protocol.dump([request])
    return [*system, dumped | {key: message[key] for key in ("id", "metadata") if key in message}]
