"""Reads a chat's conversation as the messages of a browser protocol.

A question has the ID that its page gave it, and an answer's IDs begin with the digest of its run.
"""

from __future__ import annotations

import asyncio
from base64 import b64decode
from collections.abc import Iterator, Sequence
from contextlib import suppress
from copy import deepcopy
from typing import Any, Final, NamedTuple

from pydantic_ai.messages import BinaryContent, ModelMessage, ModelRequest, UserPromptPart

from quorate.core.errors import AgentNotFound, Unavailable
from quorate.hosts.agents.messaging.proxy import without_start
from quorate.hosts.ai import files
from quorate.hosts.ai.answer_view import derived_view, stored_view
from quorate.hosts.ai.chat import Chat
from quorate.hosts.ai.conversation import messages_of
from quorate.hosts.ai.partial_answer import REPLACED
from quorate.hosts.ai.question_ids import MESSAGE, by_question, digest, key_of, prompt_in
from quorate.hosts.ai.stored_events import Stored
from quorate.hosts.ai.values import Question
from quorate.hosts.ai.web.protocol import Json, Protocol
from quorate.hosts.ai.web.renderer import Renderer

ATTEMPTS_MAX: Final = 5
"""The number of attempts for a call to the cluster, which is enough to outlast a failover."""
KEPT: Final = "kept:"
PENDING: Final = "pending:"
"""Prefixes of the message IDs that the server hands out."""


class PageExchange(NamedTuple):
    """A question, and its answer unless it is still open."""

    run: str
    question: ModelMessage | None
    view: list[Stored]
    is_queued: bool = False


async def pending(chat: Chat) -> list[Question] | None:
    """Return the open questions, or None if the call would have to start the chat."""
    if (proxy := without_start(chat)) is None:
        return await chat.pending()
    with suppress(AgentNotFound):
        return await proxy.pending()


def key_of_message(message_id: str) -> str:
    """Return the key of the question that a browser's message stands for."""
    if message_id.startswith(KEPT):
        return message_id.split(":")[1]
    return key_of(message_id.removeprefix(PENDING))


async def read(chat: Chat) -> list[PageExchange]:
    """Return the conversation, followed by the open questions."""
    for _ in range(ATTEMPTS_MAX):
        if (before := await pending(chat)) is None:
            return []
        entries = [entry async for entry in chat.export()]
        line = await chat.pending()
        if before[:1] == line[:1]:  # no answer has ended in between
            break
    else:
        raise Unavailable("the conversation kept changing; retry the request")
    exchanges: list[PageExchange] = []
    parts: dict[str, bytes] = {}
    for entry in entries:
        if "file" in entry:
            parts[files.FILES + entry["file"]] = b64decode(entry["data"])
        else:
            exchanges += _exchanges(files.attached(messages_of(entry), parts))
        await asyncio.sleep(0)
    for position, (run, start) in enumerate(line):
        content, message = await chat.read_page_question(run)
        prompt = UserPromptPart(start if content is None else files.prompt_of(content))
        question = ModelRequest([prompt], metadata={MESSAGE: message})
        exchanges.append(PageExchange(run, question, [], is_queued=position > 0))
    return exchanges


async def ending_of(chat: Chat, run: str) -> list[Stored] | None:
    """Return the stored events of a run's answer after its last response, or None without one."""
    views = {exchange.run: exchange.view for exchange in await read(chat)}
    ending: list[Stored] = []
    for event in reversed(views.get(run, [])):
        if event["kind"] == "metadata":
            return ending
        ending.insert(0, event)
    return None


def _exchanges(messages: Sequence[ModelMessage]) -> Iterator[PageExchange]:
    if (view := stored_view(messages)) is not None:
        yield PageExchange(next(by_question(messages))[0], messages[0], view)
        return
    for run, group in by_question(messages):
        prompt = prompt_in(group[0])
        if not (prompt and prompt.content == REPLACED):  # only the model needs those calls
            yield PageExchange(run, group[0] if prompt else None, derived_view(group))


async def render(
    exchanges: Sequence[PageExchange], protocol: type[Protocol], *, until: str = ""
) -> list[Json]:
    """Return the messages of the exchanges, or only up to the question of the run `until`."""
    rendered: list[Json] = []
    last_with_key = {key_of(exchange.run): at for at, exchange in enumerate(exchanges)}
    for at, (run, question, view, is_queued) in enumerate(exchanges):
        is_unique = last_with_key[key_of(run)] == at  # a page may use an ID again
        if question is not None:
            *system, message = _question(question, protocol)
            if is_queued and run != until:  # this ID makes a POST stream the first open answer
                message["id"] = PENDING + run
            elif not is_unique:
                message["id"] = f"{KEPT}{digest(run)}:{at}"
            else:
                message["id"] = message["id"] or f"{KEPT}{key_of(run)}:{digest(run)}"
            rendered += [other | {"id": f"{digest(run)}-system"} for other in system]
            rendered.append(message)
        if run == until:
            break
        if view:
            is_copy = not is_unique and exchanges[last_with_key[key_of(run)]].run == run
            answer_id = digest(run, at) if is_copy else digest(run)  # `load` can repeat an exchange
            renderer = Renderer(protocol("", answer_id, None, 7), run)
            await renderer.start(view)
            await renderer.close()
            rendered += renderer.protocol.messages(renderer.frames)
        await asyncio.sleep(0)
    return rendered


def _question(question: ModelMessage, protocol: type[Protocol]) -> list[Json]:
    """Return the page's own message with the stored content, or else the adapter's, without ID."""
    prompt, metadata = prompt_in(question), question.metadata or {}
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
