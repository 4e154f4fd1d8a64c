"""The IDs that the messages of a reloaded conversation have in a browser.

A question keeps the ID that its page gave it, unless one of the rules below applies. The IDs of an
answer begin with the digest of its run.
"""

from collections.abc import Sequence
from typing import Final

from quorate.hosts.ai.question_ids import digest, key_of

KEPT: Final = "kept:"
PENDING: Final = "pending:"
"""Prefixes of the message IDs that the server hands out."""


def key_of_message(message_id: str) -> str:
    """Return the key of the question that a browser's message stands for."""
    if message_id.startswith(KEPT):
        return message_id.split(":")[1]
    return key_of(message_id.removeprefix(PENDING))


class MessageIds:
    """The IDs of one conversation, which is given as the runs of its exchanges."""

    def __init__(self, runs: Sequence[str]) -> None:
        self._runs = runs
        self._last_with_key = {key_of(run): position for position, run in enumerate(runs)}

    def _later_run(self, position: int) -> str | None:
        """Return the run of the last exchange with the same key, unless this is that exchange."""
        last = self._last_with_key[key_of(self._runs[position])]
        return None if last == position else self._runs[last]

    def question(self, position: int, page_id: str, *, is_queued: bool) -> str:
        """Return the ID of a question. `page_id` is empty if no page has asked it."""
        run = self._runs[position]
        if is_queued:  # a POST with this ID streams the first open answer
            return PENDING + run
        if self._later_run(position) is not None:  # the page has used its ID again
            return f"{KEPT}{digest(run)}:{position}"
        return page_id or f"{KEPT}{key_of(run)}:{digest(run)}"

    def system_prompt(self, position: int) -> str:
        """Return the ID of the system prompt before a question."""
        return f"{digest(self._runs[position])}-system"

    def answer(self, position: int) -> str:
        """Return the start of an answer's IDs."""
        run = self._runs[position]
        is_repeated = self._later_run(position) == run  # `Chat.load` can repeat an exchange
        return digest(run, position) if is_repeated else digest(run)
