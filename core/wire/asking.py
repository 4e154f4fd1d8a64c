"""Discovers the ID of the host at an address, with a hello that the host rejects with its ID.

The result is only a hint. The ID is authenticated when a link is dialled.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from quorate.core.wire import dial
from quorate.core.wire.frames import FROM_ACCEPTOR, Decoder, Kind, ProtocolError, frame
from quorate.core.wire.handshake import ANYBODY, NONCE_BYTES, Code, Dialler, decode_reason
from quorate.core.wire.mesh_state import Shared


class _Question(asyncio.Protocol):
    def __init__(self, shared: Shared) -> None:
        self._shared = shared
        self._decoder = Decoder(shared.limits)
        self._decoder.restrict(FROM_ACCEPTOR, shared.limits.handshake_frame_bytes_max)
        self.transport: asyncio.Transport | None = None
        self.over = asyncio.Event()
        self.answer = (
            "",
            "it closed the connection: check that it is a host with a certificate of the same "
            "authority",
        )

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


async def who_is_at(address: str, shared: Shared) -> str:
    """Return the ID that the host at this numeric address reports. Raises `OSError`."""
    question = _Question(shared)
    try:
        async with asyncio.timeout(shared.limits.handshake_deadline_s):
            await dial.connect(address, dial.Resolver(shared.loop), question, shared)
            await question.over.wait()
    finally:
        if question.transport is not None:
            question.transport.abort()
    code, text = question.answer
    if code == Code.WRONG_HOST:
        raise OSError(
            "its release does not support discovery by DNS name: give its id and address in peers"
        )
    if code != Code.HERE_IS:
        raise OSError(text)
    return text
