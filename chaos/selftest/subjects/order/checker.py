"""Checks that the messages from one sender to one agent are handled in the order of sending.

The receivers have one priority and no shared methods, so turns start in the order of the mailbox.
"""

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from quorate.chaos.virtual.world import World
from quorate.hosts.agents.model.turn import Turn

QUEUED: Final = ("at_least_once", "exactly_once")
"""The kinds that wait in the memory of the sender's host until they are acknowledged."""
UNSTORED: Final = ("ask", "at_most_once", *QUEUED)
STORED: Final = "stored tell"
"""The kind of an `exactly_once` tell that is part of its turn's commit."""
GUARANTEED: Final = (STORED, *QUEUED)
DOWN: Final = "on_down"


@dataclass(eq=False)
class Sent:
    """One message."""

    number: int
    kind: str
    sender: str
    """The name of an agent, or of a host's process."""
    target: str
    turn: Turn | None
    """The turn that sent it, or that started the task that did."""
    is_stale: bool
    """Whether the Raft group had already replaced the instance that sent it."""

    def __post_init__(self) -> None:
        self.ahead: list[Sent] = []
        """The messages that it must not pass."""
        self.passed_by: dict[str, object] = {}
        """Kind -> a later message of that kind that was handled first."""
        self.delays: set[tuple[str, ...]] = set()
        """For each recorded delay, the kinds that it affects. Other kinds may pass the message."""
        self.repeats_allowed = 0
        """How often a job has sent this ask again, because its agent's host was lost."""

    def __str__(self) -> str:
        return f"message {self.number} ({self.kind}) from {self.sender} to {self.target}"

    def must_follow(self, earlier: Sent) -> bool:
        """Return whether this message, which is being sent, must stay behind another one."""
        if earlier.sender != self.sender or earlier.target != self.target:
            return False
        if self.turn is None:
            return True
        assert earlier.turn is not None
        if self.turn.activation is not earlier.turn.activation:
            return False
        if earlier.kind != STORED or self.kind == STORED or earlier.turn.closed:
            return True
        # For the next turn, the earlier one has ended, even if the two share a commit.
        return not self.turn.closed and self.turn is not earlier.turn


ask_of_job: Final = ContextVar[Sent | None]("ask_of_job", default=None)
"""The ask that the current task of a job makes."""


@dataclass(eq=False)
class OrderChecker:
    """Reports a message that is handled after a later one, twice, or from a replaced instance."""

    world: World
    is_strict: bool
    """Whether nothing is broken, so that nothing may be repeated, and no fault is an excuse."""
    sent: list[Sent]
    pending: list[Sent]
    """The messages that have not been handled."""

    def on_sent(self, message: Sent) -> None:
        self.world.transcript.trace("sends", message)
        message.ahead = list(filter(message.must_follow, self.pending))
        self.sent.append(message)
        self.pending.append(message)

    def on_handled(self, number: int) -> None:
        message, find = self.sent[number], self.world.find
        self.world.transcript.trace("handles", message)
        if message.is_stale and message.kind in GUARANTEED:
            find(f"{message} arrived, but a replaced instance had sent it")
        if message in self.pending:
            self.pending.remove(message)
            for kind, later in message.passed_by.items():
                if all(kind in delayed for delayed in message.delays):
                    find(f"{message} was passed by {later}")
            for earlier in message.ahead:
                earlier.passed_by[message.kind] = message
        elif message.repeats_allowed and not self.is_strict:
            message.repeats_allowed -= 1
        elif self.is_strict or message.kind not in GUARANTEED:
            find(f"{message} was handled twice, or although it was refused")

    def on_down(self, name: str, *, has_stopped_itself: bool) -> None:
        for message in self.pending:
            if message.sender == name and (has_stopped_itself or message.kind == STORED):
                message.passed_by[DOWN] = DOWN

    def excuse(self, target: str, kinds: tuple[str, ...], sender: str = "") -> None:
        """Record a fault that delays some kinds of message to an agent, so that others may pass."""
        for message in self.pending:
            is_delayed = message.target == target and message.kind in kinds
            if is_delayed and sender in ("", message.sender) and not self.is_strict:
                message.delays.add(kinds)
