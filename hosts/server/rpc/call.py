"""The context of one client call, and the entry type of the dispatch tables.

A client can reach only the functions in those tables. Its arguments must match the function's
annotations.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import cache
from inspect import signature
from typing import Any, Final, NamedTuple, Protocol, get_type_hints

from quorate.core.errors import OutcomeUnknown, QuorateError
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.transport import TIMEOUT_MAX_S
from quorate.core.values import typed
from quorate.hosts.client import frames
from quorate.hosts.node.health.client_registry import ConnectedClient
from quorate.hosts.node.host import Host
from quorate.hosts.server.rpc.tell_reports import TellReports
from quorate.hosts.settings.roles import Role

log = logging.getLogger("quorate.admin")

_FITTING: Final[dict[object, type]] = {str: str, int: int, bytes: bytes, list[Any]: list}


class Connection(Protocol):
    """The connection on which a call arrived. `CallHandler` implements it, and imports `Call`."""

    host: Host
    role: Role
    client: ConnectedClient
    now: Callable[[], float]
    stores: dict[tuple[str, str], Any]
    """The handles of the stores that the client has used, by name and settings."""
    tells: TellReports

    def send(self, kind: int, request: frames.Request, value: object) -> int: ...
    def end(self, call: Call, kind: int, value: object) -> None: ...


class Call:
    """One client call. It is also a `Waiter`, so that the group can answer it without a task."""

    target: Sequence[str] = ()
    """The fields that identify what a write changes, for the audit log."""
    is_cancelled = False
    """Whether the client has cancelled the call, as opposed to losing its connection."""
    task: asyncio.Task[None] | None = None
    withdraw: Callable[[], object] | None = None
    """For a call without a task, takes it back from the group."""
    query: Callable[[], object] | None = None
    """For a read without a task, gives the answer once the read point is reached."""
    _window_bytes = 0
    _room: asyncio.Event | None = None

    def __init__(self, connection: Connection, request: frames.Request, changes: bool) -> None:
        self.connection = connection
        self.host = connection.host
        self.role: Role = connection.role
        self.client = connection.client
        self.request = request
        self.changes = changes
        self.is_over = False
        self._until = connection.now() + min(request.amount / 1000, TIMEOUT_MAX_S)

    @property
    def left_s(self) -> float:
        """The seconds left until the call's deadline."""
        return max(0.001, self._until - self.connection.now())

    def done(self) -> bool:
        return self.is_over

    def set_result(self, result: object) -> None:
        try:
            self.connection.end(self, frames.ANSWER, self.query() if self.query else result)
        except Exception as error:
            self.set_exception(error)

    def set_exception(self, error: Exception) -> None:
        if not isinstance(error, QuorateError):
            name = self.request.name
            log.error("the client call %s failed", name, exc_info=error)
            text = f"{name}: an unexpected error on host {self.host.id!r}; see its log"
            error = (OutcomeUnknown if self.changes else QuorateError)(text)
        self.connection.end(self, frames.ERROR, error)

    def change(self, request_id: str | None) -> WriteKeywords:
        """Return the options for one attempt of a write. The client does the retries."""
        self.host.runtime.group.once.tracker.track(request_id, is_remote=True)
        if request_id is None:  # a write without further options takes a shorter path
            return {"timeout": self.left_s}
        return {"timeout": self.left_s, "request_id": request_id}

    async def put(self, piece: object) -> None:
        """Send a stream item, and wait until the client's flow control window has room."""
        size_bytes = self.connection.send(frames.PIECE, self.request, piece)
        self._window_bytes += size_bytes + frames.PIECE_BYTES
        while self._window_bytes >= frames.WINDOW_BYTES:
            self._room = asyncio.Event()
            await self._room.wait()

    def on_read(self, read_bytes: int) -> None:
        self._window_bytes = max(0, self._window_bytes - read_bytes)
        if self._room:
            self._room.set()


class DispatchEntry(NamedTuple):
    """A dispatch table entry, invoked as `function(call, *arguments)`.

    The function returns a coroutine, or None if it has made the call a waiter of the group.
    """

    function: Callable[..., Awaitable[Any] | None]
    changes: bool = False
    role: Role = "admin"


def checked(function: Callable[..., Any], args: Any, what: str) -> Sequence[Any]:
    """Check `args` against the function's parameters after the first. Raises `WrongType`."""
    shape, classes = _shape(function)
    if args.__class__ in (list, tuple) and tuple(map(type, args)) == classes:
        return args
    return typed.read(args, shape, f"the arguments of {what}")


@cache
def _shape(function: Callable[..., Any]) -> tuple[Any, tuple[type | None, ...]]:
    """Return the type of the arguments, and for each a class whose instances all fit, or None."""
    hints, (_, *names) = get_type_hints(function), signature(function).parameters
    wanted = tuple(hints[name] for name in names)
    return tuple.__class_getitem__(wanted), tuple(map(_FITTING.get, wanted))
