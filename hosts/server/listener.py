"""The admin API's listening sockets and accepted connections.

Invariants: A connection is admitted before anything is read from it, so the connection limit is
never exceeded. No error from accept() stops the listener permanently.
"""

import asyncio
import errno
import logging
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, cast

from aiohttp import web

from quorate.core.system import platform
from quorate.core.system.forks import keep_from_children
from quorate.core.system.tasks import cancel_and_wait, resolve, start_task
from quorate.core.wire.accept import ACCEPTS_PER_TURN_MAX, BACKLOG, accept_pending
from quorate.hosts.server.connections import ClientConnections

log = logging.getLogger("quorate.admin")

NOT_HERE: Final = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL)
"""`localhost` has two addresses, and a machine may support only one of them."""
TLS_S: Final = 5.0
"""The timeout for the TLS handshake and for the TLS shutdown."""
RETRY_S: Final = 0.2
DESCRIPTORS_RATIO: Final = 0.4
"""The remaining file descriptors are reserved for files, peers and the application."""


def descriptors_for(wanted: int) -> int:
    """Return `wanted`, reduced if the process's file descriptor limit requires it."""
    descriptors = platform.descriptor_limit()
    if descriptors is None:
        return wanted
    return max(1, min(wanted, int(descriptors * DESCRIPTORS_RATIO)))


async def bind(host: str, port: int) -> list[socket.socket]:
    """Listen on every local address of `host`. Port 0 picks a free port. Raises `OSError`."""
    loop = asyncio.get_running_loop()
    found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    bound: list[socket.socket] = []
    missing: OSError | None = None
    for family, _, _, _, target in dict.fromkeys(found):
        taken = port or (bound[0].getsockname()[1] if bound else 0)
        try:
            bound.append(_listening(family, (target[0], taken, *target[2:])))
        except OSError as error:
            if error.errno not in NOT_HERE:
                for sock in bound:
                    sock.close()
                raise
            missing = error
    if not bound:
        raise missing or OSError(f"{host!r} has no address")
    return bound


def _listening(family: int, target: tuple[Any, ...]) -> socket.socket:
    sock = socket.create_server(target, family=family, backlog=BACKLOG)
    sock.setblocking(False)
    keep_from_children(sock)
    return sock


class HttpConnection(asyncio.Protocol):
    """One connection. `handler` speaks HTTP, and `client_connections` is told when it closes."""

    def __init__(
        self, handler: asyncio.Protocol, client_connections: ClientConnections, came_at_s: float
    ) -> None:
        self.came_at_s = came_at_s
        self.over = False
        self.response_bytes = 0
        """The size of the long response that is being written in chunks."""
        self.opening: asyncio.Task[None] | None = None
        """The task that creates the transport."""
        self.gone: asyncio.Future[None] | None = None
        """If set, this future is resolved when the client disconnects."""
        self._handler = handler
        self._client_connections = client_connections
        self._transport: asyncio.Transport | None = None

    @property
    def sending(self) -> bool:
        buffered_bytes = 0 if self._transport is None else self._transport.get_write_buffer_size()
        return bool(buffered_bytes or self.response_bytes)

    def limit_unsent(self, size_bytes: int) -> None:
        """Keep the kernel from buffering megabytes, behind which a slow reader looks stalled."""
        if self._transport is not None and (sock := self._transport.get_extra_info("socket")):
            with suppress(OSError):  # it has closed
                sock.setsockopt(socket.IPPROTO_TCP, platform.TCP_NOTSENT_LOWAT, size_bytes)

    def close(self) -> None:
        self.over = True
        if self._transport is not None:
            self._transport.abort()
        elif self.opening is not None:
            self.opening.cancel()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if self.over:
            self._transport.abort()
        self._handler.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._client_connections.leave(self)
        resolve(self.gone)
        self._handler.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        self._handler.data_received(data)

    def eof_received(self) -> bool | None:
        return self._handler.eof_received()

    def pause_writing(self) -> None:
        self._handler.pause_writing()

    def resume_writing(self) -> None:
        self._handler.resume_writing()


def visit_of(request: web.BaseRequest) -> HttpConnection | None:
    """Return the connection of a request, or None if it has closed."""
    found: Any = (transport := request.transport) and transport.get_protocol()
    return found if isinstance(found, HttpConnection) else None


@dataclass(eq=False, repr=False)
class Listener:
    """Accepts connections, and creates the protocol for each with `make()`.

    `on_refused(address, why)` reports a rejected connection. `tls()` returns the current TLS
    context.
    """

    socks: list[socket.socket]
    client_connections: ClientConnections
    make: Callable[[], asyncio.Protocol]
    on_refused: Callable[[Any, str], None]
    tls: Callable[[], ssl.SSLContext] | None

    def __post_init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._opening: set[asyncio.Task[None]] = set()
        self._retries: dict[socket.socket, asyncio.TimerHandle] = {}
        for sock in self.socks:
            self._listen(sock)

    def _listen(self, sock: socket.socket) -> None:
        self._loop.add_reader(sock.fileno(), self._on_acceptable, sock)

    def _on_acceptable(self, listening: socket.socket) -> None:
        for sock, address in accept_pending(listening, lambda error: self._pause(listening, error)):
            if not self.client_connections.make_room():
                sock.close()
                self.on_refused(address, f"all {len(self.client_connections)} connections are busy")
                continue
            sock.setblocking(False)
            keep_from_children(sock)
            connections = self.client_connections
            visit = HttpConnection(self.make(), connections, connections.now_s())
            connections.enter(visit)
            task = start_task(self._loop, self._open(sock, address, visit))
            self._opening.add(task)
            task.add_done_callback(self._opening.discard)

    def _pause(self, sock: socket.socket, error: OSError) -> None:
        if not self._retries:
            log.error("the admin API temporarily cannot accept connections: %s", error)
        self._loop.remove_reader(sock.fileno())
        self._retries[sock] = self._loop.call_later(RETRY_S, self._retry, sock)

    def _retry(self, sock: socket.socket) -> None:
        del self._retries[sock]
        self._listen(sock)

    async def _open(self, sock: socket.socket, address: Any, visit: HttpConnection) -> None:
        if visit.over:
            sock.close()
            return
        # The transport now owns the socket. Closing it here too could close a reused descriptor.
        visit.opening = asyncio.current_task()
        try:
            tls, seconds = (None, None) if self.tls is None else (self.tls(), TLS_S)
            await self._loop.connect_accepted_socket(
                lambda: visit,
                sock,
                ssl=tls,
                ssl_handshake_timeout=seconds,
                ssl_shutdown_timeout=seconds,
            )
        except (OSError, TimeoutError) as error:  # Includes ssl.SSLError.
            self.client_connections.leave(visit)
            reason = str(error) or type(error).__name__
            self.on_refused(address, f"the connection could not be established: {reason}")
        except BaseException:
            self.client_connections.leave(visit)
            raise

    def stop_listening(self, *, accept_waiting: bool = False) -> None:
        """Refuse new connections. With `accept_waiting`, first accept the kernel's backlog."""
        socks, self.socks = self.socks, []
        for sock in socks:
            for _ in range(BACKLOG // ACCEPTS_PER_TURN_MAX if accept_waiting else 0):
                if sock not in self._retries:
                    self._on_acceptable(sock)
            self._loop.remove_reader(sock.fileno())
            sock.close()
        for retry in self._retries.values():
            retry.cancel()

    async def close(self) -> None:
        """Stop listening. Established connections stay open."""
        self.stop_listening()
        with suppress(asyncio.CancelledError):
            await cancel_and_wait(self._opening)
