"""A turn: the handling of one message, with the changes that it will commit.

A turn is open while its method runs, and is closed before its reply is sent. Its writes are
buffered until the commit. `current_turn` identifies the turn of the running code. Tasks created in
a turn belong to it until it is closed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Protocol

from quorate.core.background_calls import OutputGate
from quorate.core.errors import QuorateError
from quorate.hosts.model.activation_protocol import ActivationProtocol
from quorate.hosts.model.message import Message

Mark = list[Any]
"""An action of a commit other than a write: see `machine.agents.commit`."""


class Writes(Protocol):
    """The buffered writes of a turn: see `state/buffer.py`."""

    def commit(self, until: float, marks: list[Mark], /) -> Awaitable[object]: ...
    def rollback(self) -> None: ...


@dataclass(eq=False, repr=False, slots=True)
class Turn:
    """One turn."""

    activation: ActivationProtocol
    message: Message
    started_at: float
    shared: bool
    buffer: Writes | None = None
    gate: OutputGate | None = None
    """The commit of earlier turns that was pending when this turn started."""
    held_by: OutputGate | None = None
    """The shared commit that was pending when this turn closed. Its tasks' reads wait for it."""
    # Subscripted factories would slow every turn.
    marks: list[Mark] = field(default_factory=list)
    on_closed: list[Callable[[], object]] = field(default_factory=list)
    """Called when the turn is over, however it ended."""
    closed: bool = False
    in_user_code: bool = False
    """The method or hook has started and has not returned."""
    committing: bool = False
    """Whether its commit is in flight, so that an interruption leaves the outcome unknown."""
    stopped: QuorateError | None = None
    """Why it is being stopped from outside. Its changes are then discarded."""
    until: float = 0.0
    """When it will be interrupted, in monotonic seconds; 0 means never."""
    interrupted_at: float = 0.0
    """When it was interrupted for taking too long, in monotonic seconds, or 0."""
    waits_for: dict[str, int] = field(default_factory=dict)
    """Agent -> the number of replies that this turn awaits from it."""

    def close(self) -> None:
        """Close the turn and run its `on_closed` callbacks."""
        self.closed = True
        if self.on_closed:
            callbacks, self.on_closed = self.on_closed, []
            for callback in callbacks:
                callback()


current_turn: ContextVar[Turn | None] = ContextVar("quorate_turn", default=None)
