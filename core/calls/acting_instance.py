"""Tells the lower layers which instance of an agent the running code belongs to.

Its tasks and threads outlive it. Once its host knows that it has been replaced, their writes are
refused, because they could overwrite those of its successor.
"""

from contextvars import ContextVar
from typing import Final, Protocol

from quorate.core.errors import Fenced


class Instance(Protocol):
    """An activation, as a write sees it."""

    @property
    def name(self) -> str: ...
    @property
    def epoch(self) -> int: ...
    @property
    def is_replaced(self) -> bool: ...


acting_instance: Final = ContextVar[Instance | None]("quorate_instance", default=None)


def refuse_if_replaced() -> None:
    """Raise `Fenced` if the running code belongs to an instance that has been replaced."""
    instance = acting_instance.get()
    if instance and instance.is_replaced:
        raise Fenced(
            f"agent {instance.name!r}, epoch {instance.epoch}: this instance has been replaced, so "
            "nothing was written; end its tasks when `self.fence.holds` is false"
        )
