"""What a move needs from `hosts/runs`, which is on a higher floor."""

from collections.abc import Collection, Container
from contextlib import AbstractContextManager
from typing import Protocol


class StepGate(Protocol):
    """Holds back the new steps of agents that leave, and tracks their running steps."""

    @property
    def running(self) -> Container[str]: ...

    def moving(self, agent: str) -> AbstractContextManager[None]: ...

    def delays(self, agent: str, until: float) -> bool: ...

    async def wait_finished(self, agent: str, until: float) -> None: ...


class LocalRuns(Protocol):
    """The runs of the agents on this host."""

    @property
    def gate(self) -> StepGate: ...

    async def interrupt(self, agents: Collection[str], why: str) -> None: ...
