"""Reads a chat's conversation and its open questions, for a page."""

import asyncio
from base64 import b64decode
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from pydantic_ai.messages import ModelMessage, ModelRequest, UserPromptPart

from quorate.core.errors import AgentNotFound, Unavailable
from quorate.hosts.agents.messaging.proxy import without_start
from quorate.hosts.ai import files
from quorate.hosts.ai.answer_view import derived_view, stored_view
from quorate.hosts.ai.chat import Chat
from quorate.hosts.ai.conversation import messages_of
from quorate.hosts.ai.partial_answer import REPLACED
from quorate.hosts.ai.question_ids import MESSAGE, by_question, prompt_in
from quorate.hosts.ai.stored_events import Stored
from quorate.hosts.ai.values import Question

ATTEMPTS_MAX: Final = 5
"""The number of attempts for a call to the cluster, which is enough to outlast a failover."""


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


async def read(chat: Chat) -> list[PageExchange]:
    """Return the conversation, followed by the open questions."""
    for _ in range(ATTEMPTS_MAX):
        if (before := await pending(chat)) is None:
            return []
        entries = [entry async for entry in chat.export()]
        questions = await chat.pending()
        if before[:1] == questions[:1]:  # no answer has ended in between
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
    for position, (run, start) in enumerate(questions):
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
