"""The connections that a host opens to other hosts."""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, Protocol, cast

from quorate.core.wire import address as addresses
from quorate.core.wire.dialler import Resolver, open_socket
from quorate.core.wire.frames import FROM_ACCEPTOR, Decoder, Kind, ProtocolError, frame, number_of
from quorate.core.wire.handshake import (
    ANYBODY,
    NONCE_BYTES,
    PASSING,
    AuthenticatedPeer,
    Code,
    Dialler,
    Refusal,
    Send,
    decode_reason,
    encode_reason,
)
from quorate.core.wire.mesh_state import MeshState, write_if_open
from quorate.core.wire.peer_metadata import PeerMetadata
from quorate.core.wire.tls import certified_ids


async def connect(
    address: str, resolver: Resolver, protocol: asyncio.Protocol, shared: MeshState
) -> None:
    """Connect `protocol` to the first address that answers. Raises OSError."""
    host, port = addresses.parse(address)
    ips = await resolver.resolve(host)
    if shared.certificates is None and not (ips := list(filter(addresses.is_loopback, ips))):
        raise OSError(
            "it is not a loopback address, and there is no TLS: give the host "
            "tls=quorate.TlsFiles(…)"
        )
    sock = await open_socket(ips, port)
    # From here on the transport owns the socket.
    tls: ssl.SSLContext | None = shared.client_tls
    if tls is None:
        await shared.loop.create_connection(lambda: protocol, sock=sock)
    else:
        await shared.loop.create_connection(
            lambda: protocol,
            sock=sock,
            ssl=tls,
            server_hostname="",
            ssl_handshake_timeout=shared.limits.handshake_deadline_s,
        )


def _hint(shared: MeshState) -> str:
    """A host that rejects a TLS handshake closes the connection without giving a reason."""
    if shared.certificates is None:
        return "if it uses TLS, this host needs TLS too"
    return "if it rejected this host's certificate, its log says why"


# --------------------------------------------------------------------------------------------------
# The outbound connection of a link. After the handshake it reads only acks and notices.
#
# Its end is reported once, with the cause. Nothing that the acceptor sends reaches a message
# handler.


NOTICES_MAX: Final = 16


class Owner(Protocol):
    """The interface through which a connection calls its link."""

    @property
    def peer(self) -> str: ...
    @property
    def why_not(self) -> Callable[[str, PeerMetadata], str]: ...
    def on_established(self, established: AuthenticatedPeer) -> None: ...
    def on_ack(self, number: int) -> None: ...
    def on_pause(self) -> None: ...
    def on_resume(self) -> None: ...
    def on_lost(self) -> None: ...
    def on_error(self, text: str) -> None: ...


class OutboundConnection(asyncio.Protocol):
    """One outbound connection."""

    def __init__(self, link: Owner, handshake: Dialler, shared: MeshState) -> None:
        self._link = link
        self._handshake = handshake
        self._shared = shared
        self._decoder = Decoder(shared.limits)
        self._decoder.restrict(FROM_ACCEPTOR, shared.limits.handshake_frame_bytes_max)
        self.transport: asyncio.Transport | None = None
        self._established = False
        self._over = False
        self._tell = False
        self.refusal = ""
        """The code with which the peer refused this host, unless that is transient."""
        self._notices = 0
        self.closed: asyncio.Future[None] = shared.loop.create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        if self._over:
            self.transport.abort()
            return
        limits = self._shared.limits
        # One more write can follow below this mark: half a chunk of small frames, and a chunk.
        high = limits.transport_buffer_bytes_max - 3 * limits.chunk_bytes // 2
        self.transport.set_write_buffer_limits(high=high, low=high // 4)
        ssl_object: Any = self.transport.get_extra_info("ssl_object")
        if ssl_object is not None:
            self._handshake.certified = certified_ids(ssl_object)
        self.write(frame(Kind.HANDSHAKE, self._handshake.start().payload))

    def data_received(self, data: bytes) -> None:
        if self._over:
            return
        try:
            for kind, payload in self._decoder.feed(data):
                if kind == Kind.HANDSHAKE:
                    self._on_handshake(payload)
                elif kind != Kind.CLOSE:
                    self._after_welcome(kind, payload)
                else:
                    code, text = decode_reason(payload)
                    self._tell = code not in PASSING
                    self.refusal = code if self._tell else ""
                    self._shared.is_removed |= code == Code.REMOVED
                    self.fail(f"{self._link.peer} refused the connection: {text} ({code})")
                if self._over:
                    return
        except ProtocolError as error:
            self._shared.counters.malformed += 1
            self.close(Refusal(Code.MALFORMED, str(error)))

    def _after_welcome(self, kind: int, payload: bytes) -> None:
        if not self._established:
            raise ProtocolError("the peer sent a frame before it was authenticated")
        if kind == Kind.ACK:
            self._link.on_ack(number_of(payload))
            return
        self._notices += 1
        if self._notices > NOTICES_MAX:
            raise ProtocolError(f"more than {NOTICES_MAX} notices on one connection")
        code, text = decode_reason(payload)
        self._link.on_error(f"{self._link.peer} reports: {text} ({code})")

    def _on_handshake(self, payload: bytes) -> None:
        for effect in self._handshake.on_payload(payload):
            if isinstance(effect, Send):
                self.write(frame(Kind.HANDSHAKE, effect.payload))
            elif isinstance(effect, Refusal):
                self._tell = True
                self.close(effect)
            elif why_not := self._link.why_not(self._link.peer, effect.about):
                self._tell = True
                self.close(Refusal(Code.CLUSTER, why_not))
            else:
                self._established = True
                self._link.on_established(effect)

    def on_deadline(self) -> None:
        """Fail the connection if the handshake is not complete."""
        if not self._established:
            seconds = self._shared.limits.handshake_deadline_s
            self.fail(f"the handshake timed out after {seconds} s")

    def write(self, data: bytes) -> None:
        write_if_open(self.transport, data)

    def buffered(self) -> int:
        return self.transport.get_write_buffer_size() if self.transport is not None else 0

    def close(self, refusal: Refusal) -> None:
        """Send the reason and close."""
        if not self._over:
            self.write(frame(Kind.CLOSE, encode_reason(refusal)))
            self.fail(refusal.text, send_goodbye=True)

    def fail(self, text: str, *, send_goodbye: bool = False) -> None:
        """Close now, and report `text` as the link's problem."""
        if self._over:
            return
        self._over = True
        if self.transport is not None:
            if send_goodbye:
                self.transport.close()
                self._shared.loop.call_later(1.0, self.transport.abort)
            else:
                self.transport.abort()
        self._finish(ProtocolError(text))

    def pause_writing(self) -> None:
        self._link.on_pause()

    def resume_writing(self) -> None:
        if not self._over:
            self._link.on_resume()

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._over:
            self._over = True
            when = "" if self._established else f" during the handshake ({_hint(self._shared)})"
            why = f": {exc}" if exc is not None else ""
            self._finish(ProtocolError(f"the connection was lost{when}{why}"))

    def _finish(self, error: ProtocolError) -> None:
        if self._established:
            self._link.on_lost()
        if self._tell:
            self._link.on_error(str(error))
        if not self.closed.done():
            self.closed.set_exception(error)
            self.closed.exception()  # mark as retrieved, in case nothing awaits it


# --------------------------------------------------------------------------------------------------
# Discovers the ID of the host at an address, with a hello that the host rejects with its ID.
#
# The result is only a hint. The ID is authenticated when a link is dialled.


class _Question(asyncio.Protocol):
    def __init__(self, shared: MeshState) -> None:
        self._shared = shared
        self._decoder = Decoder(shared.limits)
        self._decoder.restrict(FROM_ACCEPTOR, shared.limits.handshake_frame_bytes_max)
        self.transport: asyncio.Transport | None = None
        self.over = asyncio.Event()
        self.answer = ("", f"it closed the connection ({_hint(shared)})")

    def connection_made(self, transport: asyncio.Transport) -> None:  # pyright: ignore[reportIncompatibleMethodOverride]
        self.transport = transport
        hello = Dialler(self._shared.me, to=ANYBODY, sequence=0, nonce=bytes(NONCE_BYTES)).start()
        transport.write(frame(Kind.HANDSHAKE, hello.payload))

    def data_received(self, data: bytes) -> None:
        with suppress(ProtocolError):
            frames = self._decoder.feed(data)
            if not frames:
                return
            self.answer = decode_reason(frames[0][1])
        self.over.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self.over.set()


async def who_is_at(address: str, shared: MeshState) -> str:
    """Return the ID that the host at this numeric address reports. Raises `OSError`."""
    question = _Question(shared)
    try:
        async with asyncio.timeout(shared.limits.handshake_deadline_s):
            await connect(address, Resolver(), question, shared)
            await question.over.wait()
    finally:
        if question.transport is not None:
            question.transport.abort()
    code, text = question.answer
    if code != Code.HERE_IS:
        raise OSError(text)
    return text
