"""The state that keeps this host's messages to one agent in order, even while the agent moves.

A route records where the last messages went, and whether all of them have certainly arrived. Only
such a quiet route may be redirected immediately. Otherwise new messages are held until a flush
along the old route has reached the agent.
"""

from __future__ import annotations

import math
from collections import deque
from typing import Final

from quorate.core.admission import FORGET_S
from quorate.hosts.model.message import Message

GROWTH_ASKS: Final = 0.1
"""What each answer adds to a route's limit. A refusal halves it."""
LIMIT_ASKS_MIN: Final = 4


class Route:
    """The destination of this host's messages to one agent, and counts of unconfirmed messages."""

    __slots__ = (
        "asks",
        "asks_max",
        "epoch",
        "host",
        "refused_at",
        "tells",
        "tells_seen",
        "used_at",
    )

    def __init__(self, host: str, epoch: int) -> None:
        self.host = host
        self.epoch = epoch
        self.asks = 0
        """The number of unanswered asks."""
        self.asks_max = math.inf
        """The limit for large asks, once the agent has refused some that crossed a full link."""
        self.refused_at = 0.0
        self.tells = 0
        """The number of tells sent along this route."""
        self.tells_seen = 0
        """The number of those tells that certainly arrived, because a later ask was answered."""
        self.used_at = 0.0

    @property
    def quiet(self) -> bool:
        """Whether everything sent along this route has arrived."""
        return self.asks == 0 and self.tells == self.tells_seen

    def on_refused(self, now: float) -> None:
        """Send fewer large asks, because they delay the agent's commits and are refused anyway."""
        self.asks_max = max(LIMIT_ASKS_MIN, min(self.asks_max, self.asks / 2))
        self.refused_at = now

    def refuses(self, now: float) -> bool:
        """Return whether a large ask must be refused. The limit ends soon after the overload."""
        if now > self.refused_at + FORGET_S:
            self.asks_max = math.inf
        elif self.asks >= self.asks_max:
            self.refused_at = now
        return self.asks >= self.asks_max

    def on_answered(self, tells_before: int) -> None:
        """Record the reply to an ask that was sent after `tells_before` tells."""
        self.asks -= 1
        self.asks_max += GROWTH_ASKS
        if tells_before > self.tells_seen:
            self.tells_seen = tells_before


class Hold:
    """The messages for one agent that wait until their destination is known."""

    __slots__ = ("closed", "fresh", "returned", "returned_by", "told")

    def __init__(self) -> None:
        self.returned: deque[Message] = deque()
        """Returned messages. They are resent first, in their original order."""
        self.fresh: deque[Message] = deque()
        self.returned_by: dict[str, None] = {}
        """The hosts that returned a message and have not been flushed since."""
        self.closed: dict[str, None] = {}
        """The hosts that returned a message. They accept no more until they are reopened."""
        self.told: tuple[str, int] = ("", 0)
        """The latest (host, epoch) that was reported with a returned message."""

    def take(self) -> list[Message]:
        """Remove and return the messages that have not ended, in order."""
        came_back = sorted(self.returned, key=lambda message: message.id)
        found = [m for queue in (came_back, self.fresh) for m in queue if not m.ended]
        self.returned.clear()
        self.fresh.clear()
        return found

    def __len__(self) -> int:
        return len(self.returned) + len(self.fresh)

    def messages(self) -> list[Message]:
        return [*self.returned, *self.fresh]
