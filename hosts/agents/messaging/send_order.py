"""The state that keeps this host's messages to one agent in order, even while the agent moves.

A route records where the last messages went, and whether all of them have certainly arrived. Only
such a quiet route may be redirected immediately. Otherwise new messages are held until a flush
along the old route has reached the agent.
"""

import asyncio
from collections import deque
from dataclasses import dataclass

from quorate.hosts.agents.model.message import Message


@dataclass(eq=False, repr=False, slots=True)
class Route:
    """The destination of this host's messages to one agent, and what is still unconfirmed."""

    host: str
    asks: int = 0
    """The number of unanswered asks."""
    has_tells: bool = False
    """Only a flush confirms tells. A later ask may have overtaken them in the mailbox."""
    used_at: float = 0.0
    last_agent_id: int = 0
    """The number of the last message that an agent sent along it."""
    confirmed_id: int = 0
    """The messages up to this number are known to have arrived."""

    @property
    def quiet(self) -> bool:
        """Whether everything sent along this route has arrived."""
        return not self.asks and not self.has_tells

    @property
    def is_unconfirmed(self) -> bool:
        """Whether a message that an agent sent along this route may still be in flight."""
        return self.last_agent_id > self.confirmed_id and not self.quiet


class HeldMessages:
    """The messages for one agent that wait until their destination is known."""

    __slots__ = (
        "closed",
        "finder",
        "fresh",
        "full_link",
        "hint",
        "is_mailbox_full",
        "returned",
        "returned_by",
        "size_bytes",
    )

    def __init__(self) -> None:
        self.returned: deque[Message] = deque()
        """Returned messages. They are resent first, in their original order."""
        self.fresh: deque[Message] = deque()
        self.returned_by: dict[str, None] = {}
        """The hosts that returned a message and have not been flushed since."""
        self.closed: dict[str, None] = {}
        """The hosts that returned a message. They accept no more until they are reopened."""
        self.hint: tuple[str, int] = ("", 0)
        """The latest (host, epoch) that was reported with a returned message."""
        self.full_link = ""
        """The agent's host, if the messages wait for room on the link to it or in the mailbox."""
        self.is_mailbox_full = False
        """Whether the mailbox, and not the link, was the last to lack room."""
        self.size_bytes = 0
        self.finder: asyncio.Task[None] | None = None
        """Locates the agent, and ends when it has sent or failed the messages."""

    def discard_ended(self) -> None:
        """Free the room of the messages that have ended."""
        self.returned = deque(message for message in self.returned if not message.ended)
        self.fresh = deque(message for message in self.fresh if not message.ended)
        self.size_bytes = sum(message.size_bytes() for message in self.messages())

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
