"""`ActivationProtocol`: the part of an activation that its turns, fence and state depend on.

Modules below `activation/` use only this protocol, so tests can substitute it.
"""

from typing import Any, Protocol


class ActivationProtocol(Protocol):
    """An activation, as its turns, its fence and its state see it."""

    @property
    def host_id(self) -> str: ...
    @property
    def name(self) -> str: ...
    @property
    def life(self) -> int: ...
    @property
    def epoch(self) -> int: ...
    @property
    def is_fenced(self) -> bool: ...
    @property
    def holds(self) -> bool:
        """Whether it may assume that it is the agent's current activation."""
        ...

    @property
    def degraded(self) -> bool:
        """Whether it continues although this host cannot reach a majority."""
        ...

    @property
    def record(self) -> Any:
        """The binding: an `AgentRecord`."""
        ...

    def adopt_binding(self, record: Any) -> None:
        """Adopt a later binding to this host."""
        ...
