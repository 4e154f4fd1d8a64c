"""What messaging needs from `runs/`, which is built on it and cannot be imported here."""

from collections.abc import Callable
from typing import Any, Protocol

from quorate.core.errors import RunStarted


class StartedRuns(Protocol):
    """Follows the run that a call of a durable method started: see `Runs`."""

    def known(self, id_: str, options: dict[str, Any] | None) -> Any: ...
    async def answer_of(self, started: RunStarted, options: dict[str, Any] | None) -> Any: ...


class Interceptor(Protocol):
    """Hands the calls of a body or a step to their run: see `runs/proxy_interceptor.py`."""

    is_in_run: Callable[[], bool]
    ChildCall: Callable[..., Any]
    tell_once: Callable[..., bool]
    note_delay: Callable[..., None]
    body_ask: Callable[..., tuple[dict[str, Any] | None, Any]]
    ask_once: Callable[..., Any]
    is_recorded_ask: Callable[..., bool]
    ask_options: Callable[..., dict[str, Any]]
