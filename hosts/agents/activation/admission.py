"""Describes the messages of a mailbox to the admission rule.

Only asks are refused. Tells, guaranteed messages and the host's own work have no caller that gives
up.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from quorate.core.admission import Ticket
from quorate.core.errors import QuorateError
from quorate.core.group.deadlines import Deadlines
from quorate.hosts.agents.activation.failed_turns import GUARANTEED
from quorate.hosts.agents.activation.priority_mailbox import rank_of
from quorate.hosts.model.message import Message

STANDING_S: Final = 0.05
"""A mailbox has a backlog once a message has waited this long. Until then nothing is recorded."""


def deadline_of(message: Message) -> float:
    """Return by when a message must be handled to be of use, which may be never."""
    is_guaranteed = message.options is not None and GUARANTEED in message.options
    return message.deadline if message.kind == "ask" and not is_guaranteed else math.inf


def ticket_of(message: Message) -> Ticket:
    """Return the ticket of a message. Each method and priority is a source of its own."""
    return Ticket((message.method, rank_of(message)), message.came_at, deadline_of(message))


class RefusalNotice:
    """Refuses a waiting ask just before its remote caller would report an unknown outcome."""

    __slots__ = ("_bucket", "_message", "_refusal_of")

    def __init__(
        self,
        message: Message,
        refusal_of: Callable[[Message], QuorateError | None],
        deadlines: Deadlines,
        at: float,
    ) -> None:
        self._message, self._refusal_of = message, refusal_of
        self._bucket = deadlines.add(at, self)

    def on_deadline(self, now: float) -> None:
        """See `Expirable`."""
        if not self._message.ended and (refusal := self._refusal_of(self._message)):
            self._message.fail(refusal)

    def cancel(self) -> None:
        """Keep the ask from being refused, because it has started or is being forwarded."""
        self._bucket.pop(self, None)
        self._message.cancel_notice = None
