"""Identifies the calls of a method that a handler or a run asks, and may ask again.

A method that was interrupted repeats none of its calls. One that raised has not happened, and may
have taken its calls back, so they are new the next time. A receipt counts those failures.
"""

import sys
from collections.abc import Awaitable, Mapping
from typing import TYPE_CHECKING, Any

from quorate.core.calls.background_calls import (
    call_context,
    end_background,
    until_answered,
)
from quorate.core.errors import Unavailable
from quorate.core.group.namespaces import RECEIPTS
from quorate.core.machine import commands
from quorate.core.system.fence import unfenced
from quorate.core.values import codec
from quorate.hosts.agents.model.message import OWNER
from quorate.hosts.agents.model.repeated_attempts import IdempotentAttempt, Recipient

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation


class MethodAttempt(IdempotentAttempt):
    """One turn for an ask that has these options."""

    _has_cleaned_up = False

    def __init__(self, activation: Activation, options: Mapping[str, Any]) -> None:
        self._activation = activation
        self._key = f"raised {options.get('request_id')}"
        row = activation.group.machine.kv_get(self._key, RECEIPTS)
        self._failures: int = codec.decode_value(row.value)[1] if row else 0
        super().__init__(options.get(OWNER, ""), f"{self._key} {self._failures}")

    def _claim(self, recipient: Recipient, content: str) -> str:
        self._has_cleaned_up |= sys.exception() is not None
        return super()._claim(recipient, content)

    async def follow_method(self, method: Awaitable[Any]) -> Any:
        """Return the method's result, and note its writes to `kv` and stores, or its failure."""
        # With a gate in the context, a write is an `Effect`.
        token = call_context.set(call_context.get() or self._activation.outbox)
        try:
            return await method
        except Exception as error:
            is_interrupted = isinstance(error, Unavailable) and error.outcome == "unknown"
            if self._counts and (self._has_cleaned_up or not is_interrupted):
                await self._count_failure()
            raise
        finally:
            end_background(token)

    async def _count_failure(self) -> None:
        data = codec.encode_value([self.owner, self._failures + 1])
        command = commands.put(self._key, data, ns=RECEIPTS)
        group = self._activation.group
        if not self._activation.degraded:
            await unfenced(until_answered)(lambda: group.propose(command, len(data), None))
