"""A turn: the handling of one message, with the changes that it will commit.

A turn is open while its method runs, and is closed before its reply is sent. Its writes are
buffered until the commit. `current_turn` identifies the turn of the running code. Tasks created in
a turn belong to it until it is closed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any, Protocol

from quorate.core.errors import QuorateError
from quorate.hosts.model.activation_protocol import ActivationProtocol
from quorate.hosts.model.message import Message

Mark = list[Any]
"""An action of a commit other than a write: see `machine.agents.commit`."""


class Writes(Protocol):
    """The buffered writes of a turn: see `state/buffer.py`."""

    def commit(self, until: float, marks: list[Mark], /) -> Awaitable[object]: ...
    def rollback(self) -> None: ...


class Turn:
    """One turn. `level` is the consistency that the caller requested, or None."""

    __slots__ = (
        "activation",
        "buffer",
        "chain",
        "closed",
        "committing",
        "in_user_code",
        "interrupted_at",
        "level",
        "marks",
        "message",
        "on_closed",
        "shared",
        "started_at",
        "stopped",
        "until",
        "waits_for",
    )

    def __init__(
        self, activation: ActivationProtocol, message: Message, started_at: float, *, shared: bool
    ) -> None:
        self.activation = activation
        self.message = message
        self.shared = shared
        self.level: str | None = message.level
        self.chain: tuple[str, ...] = (*message.chain, activation.name)
        """The agents that wait for this turn, and its own agent. Its asks carry this chain."""
        self.buffer: Writes | None = None
        self.marks: list[Mark] = []
        self.on_closed: list[Callable[[], object]] = []
        """Called when the turn is over, however it ended."""
        self.closed = False
        self.in_user_code = False
        """The method or hook has started and has not returned."""
        self.committing = False
        """Whether its commit is in flight, so that an interruption leaves the outcome unknown."""
        self.stopped: QuorateError | None = None
        """Why it is being stopped from outside. Its changes are then discarded."""
        self.started_at = started_at
        self.until = 0.0
        """When it will be interrupted, in monotonic seconds; 0 means never."""
        self.interrupted_at = 0.0
        """When it was interrupted for taking too long, in monotonic seconds, or 0."""
        self.waits_for: dict[str, int] = {}
        """Agent -> the number of replies that this turn awaits from it."""

    def close(self) -> None:
        """Close the turn and run its `on_closed` callbacks."""
        self.closed = True
        if self.on_closed:
            callbacks, self.on_closed = self.on_closed, []
            for callback in callbacks:
                callback()


current_turn: ContextVar[Turn | None] = ContextVar("quorate_turn", default=None)
