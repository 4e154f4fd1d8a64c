"""Sends one guaranteed tell of a host or a client until it is acknowledged or has failed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.errors import (
    AgentNotFound,
    OutcomeUnknown,
    QuorateError,
    RunStarted,
    UnknownClass,
)
from quorate.core.retry import Retry, backoff_s
from quorate.core.retry_policy import after_failure
from quorate.hosts.agents.activation.attempts import GUARANTEED, RESENT, was_attempt
from quorate.hosts.model.durable_message import NOBODY_S

if TYPE_CHECKING:
    from quorate.core.lasting import LastingErrors
    from quorate.hosts.agents.messaging.ask_retry import Requested

UNDELIVERED_FIRST_S: Final = 0.05
UNDELIVERED_MAX_S: Final = 5.0
ANSWER_MAX_S: Final = 600.0
"""The longest wait for a host of an earlier release, which does not extend deadlines."""


class Acknowledging(NamedTuple):
    """The retry loop of one host or client."""

    now: Callable[[], float]
    jitter: Callable[[], float]
    stopped: Callable[[], bool]
    lasting: LastingErrors
    timeout_s: float

    async def deliver(
        self,
        send: Callable[[dict[str, Any]], Requested],
        target: str,
        options: dict[str, Any],
        retry: Retry,
        told_at: float,
    ) -> QuorateError | None:
        """Deliver a message.

        Args:
            send: Sends the message once, as an ask with the given options.
            target: The name of the agent.
            options: The options of each ask.
            retry: The policy for errors of the method.
            told_at: When the program sent the message, by `now`.

        Returns:
            The error that makes the message a dead letter. None if it was handled, or if the
            sender is stopping.
        """
        what = f"the delivery of messages to agent {target!r}"
        options = {**options, GUARANTEED: 1}
        failures = undelivered = 0
        while not self.stopped():
            sent_at = self.now()
            try:
                answer = send(options).future
                assert answer is not None
                with suppress(RunStarted):  # it has arrived
                    await answer
                break
            except QuorateError as error:
                is_missing = isinstance(error, AgentNotFound | UnknownClass)
                if was_attempt(error):
                    self.lasting.succeeded(what)
                    undelivered = 0
                    failures, wait_s = after_failure(error, failures, retry, self.jitter())
                elif is_missing and self.now() - told_at >= NOBODY_S:
                    wait_s = None
                else:
                    self.lasting.ended(what, error)
                    undelivered += 1
                    wait_s = backoff_s(undelivered, UNDELIVERED_FIRST_S, UNDELIVERED_MAX_S)
                    waited_s = self.now() - sent_at
                    if isinstance(error, OutcomeUnknown):
                        options = self._with_more_time(options, waited_s)
                        if RESENT not in options:
                            options = {**options, RESENT: self.jitter().hex()}
                if wait_s is None:
                    self.lasting.succeeded(what)
                    return error
            await asyncio.sleep(wait_s)
        self.lasting.succeeded(what)
        return None

    def _with_more_time(self, options: dict[str, Any], waited_s: float) -> dict[str, Any]:
        """If the deadline passed, the method may be slow and run on a host without keepalives."""
        if not 0.9 * options.get("timeout", self.timeout_s) <= waited_s < ANSWER_MAX_S:
            return options
        return {**options, "timeout": min(ANSWER_MAX_S, 2 * waited_s)}
