"""The context of one client call, and the entry type of the dispatch tables.

A client can reach only the functions in those tables. Its arguments must match the function's
annotations.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import cache
from inspect import signature
from typing import Any, Final, NamedTuple, get_type_hints

from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.transport import TIMEOUT_MAX_S
from quorate.core.values import typed
from quorate.hosts.client import frames
from quorate.hosts.node.health.client_registry import ConnectedClient
from quorate.hosts.node.host import Host
from quorate.hosts.settings.roles import Role

_FITTING: Final[dict[object, type]] = {str: str, int: int, bytes: bytes, tuple[Any, ...]: tuple}


class Call:
    """One client call. `send(kind, request, value)` queues a frame and returns its body size."""

    target: Sequence[str] = ()
    """The fields that identify what a write changes, for the audit log."""
    is_cancelled = False
    """Whether the client has cancelled the call, as opposed to losing its connection."""
    _window_bytes = 0
    _room: asyncio.Event | None = None

    def __init__(
        self,
        host: Host,
        role: Role,
        request: frames.Request,
        send: Callable[[int, frames.Request, object], int],
        client: ConnectedClient,
    ) -> None:
        self.client = client
        self.host = host
        self.role: Role = role
        self.request = request
        self._now = host.runtime.group.clock.monotonic
        self._until = self._now() + min(request.amount / 1000, TIMEOUT_MAX_S)
        self._send = send

    @property
    def size_bytes(self) -> int:
        """The size of the encoded arguments."""
        return len(self.request.body)

    @property
    def left_s(self) -> float:
        """The seconds left until the call's deadline."""
        return max(0.001, self._until - self._now())

    def change(self, request_id: str | None) -> WriteKeywords:
        """Return the options for one attempt of a write. The client does the retries."""
        self.host.runtime.group.once.tracker.track(request_id, is_remote=True)
        return {"timeout": self.left_s, "request_id": request_id}

    async def put(self, piece: object) -> None:
        """Send a stream item, and wait until the client's flow control window has room."""
        self._window_bytes += self._send(frames.PIECE, self.request, piece) + frames.PIECE_BYTES
        while self._window_bytes >= frames.WINDOW_BYTES:
            self._room = asyncio.Event()
            await self._room.wait()

    def on_read(self, read_bytes: int) -> None:
        self._window_bytes = max(0, self._window_bytes - read_bytes)
        if self._room:
            self._room.set()


class DispatchEntry(NamedTuple):
    """A dispatch table entry, invoked as `function(call, *arguments)`."""

    function: Callable[..., Awaitable[Any]]
    changes: bool = False
    role: Role = "admin"


def checked(function: Callable[..., Any], args: Any, what: str) -> Sequence[Any]:
    """Check `args` against the function's parameters after the first. Raises `WrongType`."""
    shape, classes = _shape(function)
    if args.__class__ is tuple and tuple(map(type, args)) == classes:
        return args
    return typed.read(args, shape, f"the arguments of {what}")


@cache
def _shape(function: Callable[..., Any]) -> tuple[Any, tuple[type | None, ...]]:
    """Return the type of the arguments, and for each a class whose instances all fit, or None."""
    hints, (_, *names) = get_type_hints(function), signature(function).parameters
    wanted = tuple(hints[name] for name in names)
    return tuple.__class_getitem__(wanted), tuple(map(_FITTING.get, wanted))
