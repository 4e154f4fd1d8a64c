"""The listening socket and the inbound connections from peers.

An unauthenticated connection gets little memory and time, and has no effect. A replaced connection
delivers no further bytes. No error from `accept()` stops the listener permanently.
"""

import asyncio
import logging
import socket
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from quorate.core.errors import ConfigError
from quorate.core.system.clock import NO_TIMER
from quorate.core.system.forks import keep_from_children
from quorate.core.system.tasks import cancel_and_wait, start_task
from quorate.core.wire import address as addresses
from quorate.core.wire.dialler import prepare
from quorate.core.wire.frames import (
    FROM_DIALLER,
    Decoder,
    Kind,
    ProtocolError,
    frame,
    number_frame,
    number_of,
)
from quorate.core.wire.handshake import (
    NONCE_BYTES,
    PASSING,
    Acceptor,
    AuthenticatedPeer,
    Code,
    Refusal,
    Send,
    decode_reason,
    encode_reason,
)
from quorate.core.wire.mesh_state import write_if_open
from quorate.core.wire.pacer import FIRST_MARK
from quorate.core.wire.peer_metadata import PeerMetadata
from quorate.core.wire.tls import certified_ids

if TYPE_CHECKING:
    from quorate.core.wire.mesh_state import MeshState

log = logging.getLogger("quorate.wire")

BACKLOG: Final = 128
ACCEPTS_PER_TURN_MAX: Final = 16
ANSWERS_BYTES_MAX: Final = 64 * 1024
"""The limit on buffered acks for a peer that pings but never reads. Further acks are dropped."""
TWIN_PROOF_S: Final = 0.5
"""A dead process's bytes can linger in the kernel. Bytes later than this prove that it is alive."""

_MESSAGE: Final = int(Kind.MESSAGE)
_PING: Final = int(Kind.PING)
_PONG: Final = int(Kind.PONG)


class EntryPoint(Protocol):
    """The interface through which an inbound connection calls its mesh."""

    def knows(self, peer: str) -> bool: ...
    def admit(self, established: AuthenticatedPeer) -> Refusal | None: ...
    def on_inbound(self, inbound: Inbound) -> None: ...
    def on_inbound_over(self, inbound: Inbound) -> None: ...
    def on_ping(self, peer: str, number: int) -> None: ...
    def on_pong(self, peer: str, number: int) -> None: ...
    def deliver(self, peer: str, payload: bytes) -> None: ...
    def on_problem(self, peer: str, text: str) -> None: ...


class Inbound(asyncio.Protocol):
    """An inbound connection. It has no `peer` until its handshake is complete."""

    def __init__(self, entry_point: EntryPoint, shared: MeshState) -> None:
        self.peer = ""
        self.boot = b""
        self.about: PeerMetadata = {}
        self.sequence = 0
        self.heard_at_s = shared.clock.monotonic()
        self.bytes_in = self.reads_in = 0
        self.contested_at_s: float | None = None
        self.twin_boot = b""
        """The boot ID of a second process with this host ID, once both are known to be alive."""
        self._contester = b""
        self._entry_point = entry_point
        self._shared = shared
        self._decoder = Decoder(shared.limits)
        self._acks: list[bytes] = []
        """The acks for the pings in the current read."""
        self._transport: asyncio.Transport | None = None
        self.opening: asyncio.Task[None] | None = None
        """The task that does the TLS handshake, until there is a transport."""
        self._from = "?"
        self._over = False
        self._handshake = Acceptor(
            shared.me,
            nonce=shared.fresh_bytes(NONCE_BYTES),
            knows=entry_point.knows,
            admit=entry_point.admit,
        )
        self._timer = shared.loop.call_later(shared.limits.handshake_deadline_s, self._on_deadline)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._from = str(transport.get_extra_info("peername"))
        if self._over:
            self._transport.abort()
            return
        ssl_object: Any = transport.get_extra_info("ssl_object")
        if ssl_object is not None:
            self._handshake.certified = certified_ids(ssl_object)

    def data_received(self, data: bytes) -> None:
        if self._over:
            return
        shared = self._shared
        self.heard_at_s = shared.clock.monotonic()
        try:
            events = self._decoder.feed(data)
            shared.counters.bytes_in += len(data)
            self.bytes_in += len(data)
            self.reads_in += 1
            shared.counters.frames_in += len(events)
            if not self.peer:
                self._before_authentication(events)
                return
            if self.contested_at_s is not None:
                self._on_contested()
            shared.is_corked = True
            try:
                for kind, payload in events:
                    if kind == _MESSAGE:
                        self._entry_point.deliver(self.peer, payload)
                    else:
                        self._on_control(kind, payload)
                    if self._over:
                        return
            finally:
                shared.uncork()
                if self._acks:
                    self._send_acks()
        except ProtocolError as error:
            shared.counters.malformed += 1
            self.close(Refusal(Code.MALFORMED, str(error)))

    def _before_authentication(self, events: list[tuple[int, bytes]]) -> None:
        for kind, payload in events:
            if self.peer:
                raise ProtocolError(
                    "the connecting host sent a frame before the handshake was complete"
                )
            if kind == Kind.CLOSE:
                code, text = decode_reason(payload)
                level = self._shared.once(logging.INFO, "gave up", code, text)
                log.log(level, "%s aborted the handshake: %s (%s)", self._from, text, code)
                self.abort()
                return
            for effect in self._handshake.on_payload(payload):
                if isinstance(effect, Send):
                    self._write(frame(Kind.HANDSHAKE, effect.payload))
                elif isinstance(effect, Refusal):
                    (self._end_with if effect.code is Code.HERE_IS else self.close)(effect)
                    return
                else:
                    self._become_established(effect)

    def _become_established(self, established: AuthenticatedPeer) -> None:
        self._timer.cancel()
        self.peer, self.boot = established.host_id, established.boot
        self.sequence, self.about = established.sequence, established.about
        self._decoder.restrict(FROM_DIALLER, self._shared.limits.frame_bytes_max)
        self._entry_point.on_inbound(self)

    def _on_control(self, kind: int, payload: bytes) -> None:
        if kind == _PING:
            number = number_of(payload)
            self._acks.append(number_frame(Kind.ACK, number))
            if number < FIRST_MARK:
                self._entry_point.on_ping(self.peer, number)
        elif kind == _PONG:
            self._entry_point.on_pong(self.peer, number_of(payload))
        else:
            code, text = decode_reason(payload)
            log.debug("%s closed its link to us: %s (%s)", self.peer, text, code)
            self.abort()

    def _send_acks(self) -> None:
        """Send one read's acks together, as measuring the write buffer takes linear time."""
        acks, self._acks = self._acks, []
        if self._transport is not None:
            room = ANSWERS_BYTES_MAX - self._transport.get_write_buffer_size()
            self._write(b"".join(acks[: max(0, room) // len(acks[0])]))

    def contest(self, boot: bytes) -> None:
        """Record that another process claims this peer's ID. If this one still sends, both are
        alive.
        """
        if self._contester != boot:
            self._contester, self.contested_at_s = boot, self._shared.clock.monotonic()

    def _on_contested(self) -> None:
        if self.contested_at_s is None or self.heard_at_s - self.contested_at_s < TWIN_PROOF_S:
            return
        self.contested_at_s = None
        self.twin_boot = self._contester
        text = f"two processes run with the host id {self.peer!r}: stop one of them"
        self._write(frame(Kind.NOTICE, encode_reason(Refusal(Code.DUPLICATE, text))))
        self._entry_point.on_problem(self.peer, text)

    def _on_deadline(self) -> None:
        self.close(Refusal(Code.DEADLINE, "the handshake timed out"))

    def _write(self, data: bytes) -> None:
        write_if_open(self._transport, data)

    def close(self, refusal: Refusal) -> None:
        """Send the reason and close. No further bytes are delivered."""
        if self._over:
            return
        self._shared.counters.refuse(refusal.code)
        level = logging.DEBUG if refusal.code in PASSING else logging.WARNING
        if refusal.code == Code.REMOVED:  # a removed host keeps dialling until it is stopped
            level = logging.INFO
        log.log(
            self._shared.once(level, self.peer, refusal.code, refusal.text),
            "connection from %s: %s (%s)",
            self.peer or self._from,
            refusal.text,
            refusal.code,
        )
        self._end_with(refusal)

    def _end_with(self, refusal: Refusal) -> None:
        if self._transport is not None:
            self._write(frame(Kind.CLOSE, encode_reason(refusal)))
            self._transport.close()
            self._shared.loop.call_later(1.0, self._transport.abort)
        self._finish()

    def abort(self) -> None:
        """Close immediately. No further bytes are delivered."""
        if self._transport is not None:
            self._transport.abort()
        self._finish()

    def connection_lost(self, exc: Exception | None) -> None:
        self._finish()

    def _finish(self) -> None:
        if not self._over:
            self._over = True
            self._timer.cancel()
            if self._transport is None and self.opening is not None:
                self.opening.cancel()
            self._entry_point.on_inbound_over(self)

    def statistics(self) -> dict[str, object]:
        """Return the sizes of the decoder's buffers."""
        return self._decoder.statistics()


async def bind(loop: asyncio.AbstractEventLoop, listen: str, *, tls: bool) -> socket.socket:
    """Return a listening socket, or raise `ConfigError` if that fails or is not allowed."""
    host, port = addresses.parse(listen)
    try:
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except (OSError, UnicodeError) as error:
        raise ConfigError(f"listen={listen!r} does not resolve: {error}") from error
    family, _type, _proto, _name, target = found[0]
    if not tls and not addresses.is_loopback(str(target[0])):
        raise ConfigError(
            f"listen={listen!r} is reachable from other machines: give "
            "tls=quorate.TlsFiles(certificate, key, authority) (--tls-cert, --tls-key, --tls-ca), "
            "or listen on 127.0.0.1 (without TLS a host stays on loopback)"
        )
    sock = socket.socket(family, socket.SOCK_STREAM)
    keep_from_children(sock)
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(target)
        sock.listen(BACKLOG)
    except OSError as error:
        sock.close()
        raise ConfigError(f"cannot listen on {listen!r}: {error}") from error
    return sock


def accept_pending(
    listening: socket.socket, on_error: Callable[[OSError], None]
) -> Iterator[tuple[socket.socket, Any]]:
    """Yield up to `ACCEPTS_PER_TURN_MAX` pending connections, each with its address."""
    for _ in range(ACCEPTS_PER_TURN_MAX):
        try:
            yield listening.accept()
        except BlockingIOError, InterruptedError:
            return
        except ConnectionAbortedError:
            continue
        except OSError as error:  # EMFILE, ENFILE, ENOBUFS or ENOMEM: retry later
            on_error(error)
            return


class Listener:
    """The listening socket.

    It calls `accept()` itself, so that running out of file descriptors or an aborted connection
    only pauses listening.
    """

    def __init__(self, sock: socket.socket, shared: MeshState, make: Callable[[], Inbound]) -> None:
        self._sock = sock
        self._shared = shared
        self._make = make
        self._tasks: set[asyncio.Task[None]] = set()
        self._retry = NO_TIMER
        self._closed = False
        self._listen()

    def _listen(self) -> None:
        if not self._closed:
            self._shared.loop.add_reader(self._sock.fileno(), self.on_acceptable)

    def on_acceptable(self) -> None:
        """Accept up to `ACCEPTS_PER_TURN_MAX` pending connections."""
        for sock, _address in accept_pending(self._sock, self._pause):
            keep_from_children(sock)
            sock.setblocking(False)
            with suppress(OSError):
                prepare(sock)
            inbound = self._make()
            task = start_task(self._shared.loop, self._serve(sock, inbound))
            inbound.opening = task
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def _pause(self, error: OSError) -> None:
        self._shared.counters.accept_errors += 1
        level = self._shared.once(logging.ERROR, str(error))
        log.log(level, "temporarily cannot accept connections: %s", error)
        self._shared.loop.remove_reader(self._sock.fileno())
        self._retry = self._shared.loop.call_later(self._shared.limits.accept_retry_s, self._listen)

    async def _serve(self, sock: socket.socket, inbound: Inbound) -> None:
        # The transport owns the socket. Closing it here too could close a reused descriptor.
        tls = self._shared.server_tls
        seconds = self._shared.limits.handshake_deadline_s if tls is not None else None
        try:
            await self._shared.loop.connect_accepted_socket(
                lambda: inbound, sock, ssl=tls, ssl_handshake_timeout=seconds
            )
        except (OSError, TimeoutError) as error:  # ssl.SSLError is an OSError
            self._shared.counters.refuse(Code.AUTHENTICATION)
            why = str(error) or "the other side hung up, perhaps rejecting this host's certificate"
            log.log(self._shared.once(logging.WARNING, why), "TLS handshake refused: %s", why)
            inbound.abort()
        except BaseException:
            inbound.abort()
            raise

    async def close(self) -> None:
        """Stop listening."""
        self._closed = True
        self._retry.cancel()
        self._shared.loop.remove_reader(self._sock.fileno())
        self._sock.close()
        await cancel_and_wait(self._tasks)
