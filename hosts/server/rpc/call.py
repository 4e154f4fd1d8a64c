"""The context of one client call, and the entry type of the dispatch tables.

A client can reach only the functions in those tables. Its arguments must match the function's
annotations.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import cache
from inspect import signature
from typing import Any, NamedTuple, get_type_hints

from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.transport import TIMEOUT_MAX_S
from quorate.core.values import typed
from quorate.hosts.client import frames
from quorate.hosts.node.health.client_registry import ConnectedClient
from quorate.hosts.node.host import Host
from quorate.hosts.settings.roles import Role


class Call:
    """One client call. `send_piece(value)` sends a stream item and returns its size in bytes."""

    def __init__(
        self,
        host: Host,
        role: Role,
        request: frames.Request,
        send_piece: Callable[[object], int],
        client: ConnectedClient,
    ) -> None:
        self.client = client
        self.host = host
        self.role: Role = role
        self.target: list[str] = []
        """The fields that identify what a write changes, for the audit log."""
        self.is_cancelled = False
        """Whether the client has cancelled the call, as opposed to losing its connection."""
        self.size_bytes = len(request.body)
        self._until = host.runtime.group.clock.monotonic() + min(
            request.amount / 1000, TIMEOUT_MAX_S
        )
        self._send_piece = send_piece
        self._window_bytes = 0
        self._room = asyncio.Event()

    @property
    def left_s(self) -> float:
        """The seconds left until the call's deadline."""
        return max(0.001, self._until - self.host.runtime.group.clock.monotonic())

    def change(self, request_id: str | None) -> WriteKeywords:
        """Return the options for one attempt of a write. The client does the retries."""
        self.host.runtime.group.once.tracker.track(request_id, is_remote=True)
        return {"timeout": self.left_s, "request_id": request_id}

    async def put(self, piece: object) -> None:
        """Send a stream item, and wait until the client's flow control window has room."""
        self._window_bytes += self._send_piece(piece) + frames.PIECE_BYTES
        while self._window_bytes >= frames.WINDOW_BYTES:
            self._room.clear()
            await self._room.wait()

    def on_read(self, read_bytes: int) -> None:
        self._window_bytes = max(0, self._window_bytes - read_bytes)
        self._room.set()


class DispatchEntry(NamedTuple):
    """A dispatch table entry, invoked as `function(call, *arguments)`."""

    function: Callable[..., Awaitable[Any]]
    changes: bool = False
    role: Role = "admin"


def checked(function: Callable[..., Any], args: object, what: str) -> Sequence[Any]:
    """Check `args` against the function's parameters after the first. Raises `WrongType`."""
    return typed.read(args, _shape(function), f"the arguments of {what}")


@cache
def _shape(function: Callable[..., Any]) -> Any:
    hints, (_, *names) = get_type_hints(function), signature(function).parameters
    return tuple.__class_getitem__(tuple(hints[name] for name in names))
