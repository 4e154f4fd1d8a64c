"""The view of the host that deliveries need, and the check that a turn may make changes."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorate.core.errors import UsageError
from quorate.hosts.agents.model.turn import Turn, current_turn

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation


@dataclass(frozen=True, slots=True)
class DeliveryHost:
    """The host operations that deliveries use."""

    lease: Callable[[], int]
    """Returns the host's current lease, or 0 if there is none."""
    valid: Callable[[], bool]
    """Whether the host may act for its agents now."""
    placed_here: Callable[[AgentRecord], bool]
    """Whether the binding is to this host under its present lease."""
    activate: Callable[[str], Activation]
    """Returns the activation of an agent placed here, activating it if needed. Raises
    `QuorateError`.
    """
    late_messages: Callable[[Activation], Awaitable[object] | None] = lambda _: None
    """See `MigrationTarget.late_messages`."""


def open_turn(activation: Activation, what: str) -> Turn:
    """Return the agent's current turn if it may make changes. Raises `UsageError` otherwise."""
    turn = current_turn.get()
    name = activation.name
    if turn is None or turn.activation is not activation or turn.closed:
        raise UsageError(f"agent {name!r}: {what} must be called in a turn of this agent")
    if turn.shared:
        raise UsageError(
            f"agent {name!r}: {what} changes state, so a @shared method cannot call it"
        )
    if turn.is_committing:
        raise UsageError(f"agent {name!r}: {what} was called while the turn was being committed")
    if activation.anonymous:
        raise UsageError(
            f"agent {name!r}: {what} requires a named agent; use start() instead of spawn()"
        )
    return turn
