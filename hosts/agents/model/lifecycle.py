"""The state machines of an agent's status on one host, and of its move to another.

Every status change goes through `next_status`. A transition that is not in `TABLE` is a bug.

    starting ----> active <----> passive
       |            |  ^            |
       |            v  |            |
       |         migrating          |
       v            |               v
     failed         +----> gone <---+---- stopping <---- any
"""

from enum import Enum
from typing import Final

from quorate.core.errors import InvariantBroken


class Status(Enum):
    """The status of an agent on the host that holds its binding."""

    STARTING = "starting"
    """In memory; `on_start` or `on_activate` has not finished."""
    ACTIVE = "active"
    """In memory and handling messages."""
    PASSIVE = "passive"
    """Bound to this host but not in memory; the next message activates it."""
    MIGRATING = "migrating"
    """In memory but starting no turns, because it is moving to another host."""
    STOPPING = "stopping"
    """`on_stop` is running; no more messages are accepted."""
    FAILED = "failed"
    """Its activation failed. It is retried later, or stays marked as failed."""
    GONE = "gone"
    """No longer on this host: it stopped or moved, or the host lost its lease."""


class LifecycleEvent(Enum):
    """An event that changes an agent's status."""

    STARTED = "started"
    """Its start hooks succeeded."""
    IDLE = "idle"
    LEAVES = "leaves"
    """A move to another host begins."""
    STAYS = "stays"
    """The move was abandoned."""
    MOVED = "moved"
    BROKE = "broke"
    """Its hooks raised, or it was found unhealthy."""
    STOPS = "stops"
    STOPPED = "stopped"
    LOST = "lost"
    """The host lost its lease, or the agent is now bound elsewhere."""


S, H = Status, LifecycleEvent

TABLE: Final[dict[tuple[Status, LifecycleEvent], Status]] = {
    (S.STARTING, H.STARTED): S.ACTIVE,
    (S.STARTING, H.BROKE): S.FAILED,
    (S.ACTIVE, H.IDLE): S.PASSIVE,
    (S.ACTIVE, H.LEAVES): S.MIGRATING,
    (S.MIGRATING, H.STAYS): S.ACTIVE,
    (S.MIGRATING, H.MOVED): S.GONE,
    (S.ACTIVE, H.BROKE): S.FAILED,
    **{
        (status, H.STOPS): S.STOPPING
        for status in (S.STARTING, S.ACTIVE, S.PASSIVE, S.MIGRATING, S.FAILED)
    },
    (S.STOPPING, H.STOPPED): S.GONE,
    **{(status, H.LOST): S.GONE for status in Status if status is not S.GONE},
}
"""(status, event) -> next status."""


def next_status(status: Status, happening: LifecycleEvent) -> Status:
    """Return the next status. Raises `InvariantBroken` for a transition that is not in the
    table.
    """
    found = TABLE.get((status, happening))
    if found is None:
        raise InvariantBroken(
            f"invalid transition of an agent: event {happening.value!r} in status {status.value!r}"
        )
    return found


class MovePhase(Enum):
    """How far the move of an activation has come."""

    NONE = "none"
    PAUSING = "pausing"
    """No turn starts, but some may still run."""
    PAUSED = "paused"
    """No turn runs, and the status is `MIGRATING`."""
    BINDING = "binding"
    """The new binding has been proposed. The target host may learn of it before this one does."""


NO_MOVE, PAUSING, PAUSED, BINDING = MovePhase

NEXT_MOVE_PHASES: Final[dict[MovePhase, tuple[MovePhase, ...]]] = {
    NO_MOVE: (NO_MOVE, PAUSING),
    PAUSING: (NO_MOVE, PAUSING, PAUSED),
    PAUSED: (NO_MOVE, BINDING),
    BINDING: (NO_MOVE,),
}
"""A move that succeeds ends the activation. One that is abandoned returns to `NO_MOVE`."""
