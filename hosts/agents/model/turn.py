"""A turn: the handling of one message, with the changes that it will commit.

A turn is open while its method runs, and is closed before its reply is sent. Its writes are
buffered until the commit. `current_turn` identifies the turn of the running code. Tasks created in
a turn belong to it until it is closed.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final, Protocol, cast

from quorate.core.errors import QuorateError
from quorate.core.values.stored_values import turn_variable
from quorate.core.values.typed.unread_fields import UnreadFields
from quorate.hosts.agents.model.activation_protocol import ActivationProtocol
from quorate.hosts.agents.model.message import Message

Mark = list[Any]
"""An action of a commit other than a write: see `machine.agents.commit`."""


class Writes(Protocol):
    """The buffered writes of a turn: see `state/buffer.py`."""

    done: bool

    @property
    def has_writes(self) -> bool: ...
    def commit(self, until: float, marks: list[Mark], /) -> Awaitable[object]: ...
    def rollback(self) -> None: ...


class PendingCommit(Protocol):
    """A commit of several turns: see `activation/shared_commit.py`."""

    ended: asyncio.Event
    error: QuorateError | None
    """Set if the commit has failed. What waited for it must then not be sent."""


class Phase(Enum):
    """How far a turn has come."""

    __hash__ = object.__hash__  # the default is written in Python

    PREPARING = "preparing"
    """No method or hook has started. The host's own work stays in this phase."""
    RUNNING = "running"
    """The method or hook has started, and has not returned."""
    RETURNED = "returned"
    COMMITTING = "committing"
    """Its commit is in flight, so an interruption leaves the outcome unknown."""
    COMMITTED = "committed"
    HELD = "held"
    """It is closed, and its outcome waits for a shared commit."""
    ENDED = "ended"


PREPARING, RUNNING, RETURNED, COMMITTING, COMMITTED, HELD, ENDED = Phase

NEXT_PHASES: Final[dict[Phase, tuple[Phase, ...]]] = {
    PREPARING: (RUNNING, RETURNED, HELD, ENDED),
    RUNNING: (RETURNED, HELD, ENDED),
    RETURNED: (COMMITTING, HELD, ENDED),
    COMMITTING: (COMMITTED, ENDED),
    COMMITTED: (ENDED,),
    HELD: (ENDED,),
    ENDED: (),
}


@dataclass(eq=False, repr=False, slots=True)
class Turn:
    """One turn."""

    activation: ActivationProtocol
    message: Message
    started_at: float
    shared: bool
    buffer: Writes | None = None
    earlier_commit: PendingCommit | None = None
    """The commit of earlier turns that was pending when this turn started."""
    held_by: PendingCommit | None = None
    """The shared commit that was pending when this turn closed. Its tasks' reads wait for it."""
    # Subscripted factories would slow every turn.
    marks: list[Mark] = field(default_factory=list)
    recipients: dict[str, str] | None = None
    """Each agent to which its commit sends a stored tell -> the method of a tell that the turn's
    asks must not pass, or "" if they may."""
    delayed_calls: deque[asyncio.Future[None]] | None = None
    """The calls of its tasks that wait for such a tell, oldest first. None if none ever has."""
    jobs: dict[str, dict[str, Any]] | None = None
    """The jobs that it has added to its commit, by queue and ID."""
    on_closed: list[Callable[[], object]] = field(default_factory=list)
    """Called when the turn is over, however it ended."""
    undo: list[Callable[[], object]] | None = None
    """Takes back what it has changed outside its buffer: its timers, and its request to stop."""
    stop_reason: str | None = None
    """Set if it has asked its agent to stop."""
    unread_fields: dict[tuple[object, str], UnreadFields] | None = None
    """The stored fields that its typed reads have omitted, and that its writes keep."""
    phase: Phase = PREPARING
    closed_in: Phase | None = None
    """The phase in which it was closed, which tells what a failure has interrupted."""
    stopped: QuorateError | None = None
    """Why it is being stopped from outside. Its changes are then discarded."""
    until: float = 0.0
    """When it will be interrupted, in monotonic seconds; 0 means never."""
    interrupted_at: float = 0.0
    """When it was interrupted for taking too long, in monotonic seconds, or 0."""
    waits_for: dict[str, int] = field(default_factory=dict)
    """Agent -> the number of replies that this turn awaits from it."""

    @property
    def closed(self) -> bool:
        return self.closed_in is not None

    @property
    def can_write(self) -> bool:
        """Whether something can still be added to its commit."""
        is_open = not self.shared and self.phase in (PREPARING, RUNNING, RETURNED)
        return is_open and not (self.buffer and self.buffer.done)

    @property
    def is_committing(self) -> bool:
        """Whether a commit that is in flight or pending decides its outcome."""
        return self.phase in (COMMITTING, HELD)

    @property
    def awaits_commit(self) -> bool:
        """Whether its method has returned, and its commit has neither succeeded nor failed."""
        if self.held_by is not None:
            return not self.held_by.ended.is_set()
        return self.phase in (RETURNED, COMMITTING, HELD)

    @property
    def commit_ahead(self) -> PendingCommit | None:
        """The commit of earlier turns on which what it sends now depends, if there is one."""
        commit = self.earlier_commit
        if commit is None or not commit.ended.is_set():
            return commit
        # A failure ends the turn. The tasks that outlive it read the stored state again.
        return commit if commit.error is not None and not self.closed else None

    def advance(self, phase: Phase) -> None:
        """Enter the next phase. All changes of the phase go through this method."""
        assert phase in NEXT_PHASES[self.phase], (self.phase, phase)
        self.phase = phase

    def on_rollback(self, undo: Callable[[], object]) -> None:
        """Have `undo` called if the turn fails, and cannot have committed."""
        self.undo = self.undo or []
        self.undo.append(undo)

    def take_back(self) -> None:
        """Call the functions of `on_rollback`, newest first."""
        while self.undo:
            self.undo.pop()()

    def close(self, phase: Phase = ENDED) -> None:
        """Close the turn and run its `on_closed` callbacks. `phase` is `ENDED` or `HELD`."""
        self.closed_in = self.phase
        self.advance(phase)
        if self.on_closed:
            callbacks = self.on_closed
            self.on_closed = []
            for callback in callbacks:
                callback()


current_turn: Final = cast("ContextVar[Turn | None]", turn_variable)
