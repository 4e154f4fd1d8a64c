"""Holds what a browser's message has besides its question, until the exchange is stored.

It does not travel with the question, because a subclass's `say` takes no further argument.
"""

import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.caller import unrecorded
from quorate.core.errors import QuorateError
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.ai import files
from quorate.hosts.ai.transcript import DRAFT, PATIENT
from quorate.hosts.runs.watch import find_run
from quorate.hosts.user_code.value_validation import loaded

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation

PREFIX: Final = "chat.message/"
"""The prefix of the state keys, which end in the ID of the answer's run."""
MESSAGES_MAX: Final = 200
"""Beyond this, a message without a run is deleted. Its run has expired, or was never started."""
QUESTION_ARGUMENT: Final = {"say": 0, "replace_question": 1}


class PageMessages:
    """The browsers' messages of one chat's recent questions."""

    def __init__(self, activation: Activation) -> None:
        self._state = activation.state
        self._group = activation.group

    async def get(self, run: str) -> Any:
        """Return the message of an answer, or None if no browser has asked for it."""
        with unrecorded():
            return json.loads(await PATIENT.call(self._state.get, PREFIX + run) or "null")

    async def put(self, run: str, message: str) -> None:
        """In a turn: store a message, and delete those that no answer needs any longer."""
        keys = [key async for key in self._state.keys(PREFIX)]
        retriable, _ = await self._state.get(DRAFT) or ("", None)
        for key in keys:
            is_over = len(keys) > MESSAGES_MAX
            with suppress(QuorateError):
                is_over = find_run(self._group, key.removeprefix(PREFIX))[1].is_over
            if is_over and key != PREFIX + retriable:
                await self._state.delete(key, consistency="strong")
        await self._state.put(PREFIX + run, message, consistency="strong")

    def question_of(self, run: str) -> files.Prompt | None:
        """Return the question among the arguments of a run, if it has one."""
        with suppress(QuorateError, LookupError):
            row = find_run(self._group, run)[1]
            args, kwargs = decode_call(loaded(self._group.machine, row.body))
            return files.prompt_of(kwargs.get("text") or args[QUESTION_ARGUMENT[row.method]])
        return None
