"""Identifies the questions of a conversation. Message numbers cannot, because a cut reuses them.

A question's ID is that of its answer's run. Its key also survives an edit in a browser, because
`ChatApp` puts the key into the ID of each run that answers the same message.
"""

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from hashlib import blake2b
from itertools import pairwise
from typing import Any, Final

from pydantic_ai.messages import ModelMessage, UserPromptPart

from quorate.hosts.ai import files

RUN: Final = "quorate.run"
RETRIED: Final = "quorate.retried"
MESSAGE: Final = "quorate.message"
"""Keys in the metadata of a question's message, which every release stores and exports."""
PRIVATE: Final = "__pydantic_ai__"
"""The key of the metadata that Pydantic AI's adapters send to no page."""
VIEW: Final = "quorate.view"


def digest(*values: object) -> str:
    """Return a short hash of JSON values, which is the same in every process."""
    data = json.dumps(values, sort_keys=True, default=str).encode()
    return blake2b(data, digest_size=12).hexdigest()


def key_of(question_id: str) -> str:
    """Return the key of a question."""
    match = re.fullmatch(r"web-\w{24}-(\w{24})-\w{24}-\d+", question_id)
    return match[1] if match else digest(question_id)


def with_run(
    messages: Sequence[ModelMessage], run: str, is_retried: bool, page_message: object
) -> list[ModelMessage]:
    """Record the run of an exchange in its first message, and the page's message if it has one."""
    metadata = {**(messages[0].metadata or {}), RUN: run, RETRIED: is_retried}
    if page_message is not None:
        metadata[MESSAGE] = page_message
    return [replace(messages[0], metadata=metadata), *messages[1:]]


def view_in(message: ModelMessage) -> Any:
    """Return the view that the first message of an exchange holds: see `answer_view.py`."""
    return (message.metadata or {}).get(PRIVATE, {}).get(VIEW)


def set_view(message: ModelMessage, view: object) -> ModelMessage:
    """Return a message with another view."""
    metadata = message.metadata or {}
    return replace(message, metadata=metadata | {PRIVATE: metadata.get(PRIVATE, {}) | {VIEW: view}})


def prompt_in(message: ModelMessage) -> UserPromptPart | None:
    """Return the question in a message. A prompt beside a tool's result comes from the tool."""
    if any(hasattr(part, "tool_call_id") for part in message.parts):
        return None
    return next((part for part in message.parts if isinstance(part, UserPromptPart)), None)


def by_question(messages: Sequence[ModelMessage]) -> Iterator[tuple[str, Sequence[ModelMessage]]]:
    """Split messages before each question, and yield each group with its ID, if it has one."""
    starts = [at for at, message in enumerate(messages) if not at or prompt_in(message)]
    for start, end in pairwise([*starts, len(messages)]):
        prompt = prompt_in(messages[start])
        # Imported exchanges and those of earlier releases name no run.
        fallback = digest(prompt.timestamp, files.shown(prompt.content)) if prompt else ""
        yield (messages[start].metadata or {}).get(RUN, fallback), messages[start:end]
