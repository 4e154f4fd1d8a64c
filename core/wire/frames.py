"""Encodes frames, and decodes them from a byte stream however it is split.

A length is checked against its limit before anything is buffered for it, and buffers are bounded in
size and number. After a `ProtocolError` the decoder is unusable and its connection must be closed.

    frame             length u32 (of what follows) | kind u8 | payload
    CHUNK             payload = message ID u32 | last u8 (0 or 1) | chunk
    PING, PONG, ACK   payload = number u64
"""

import struct
from enum import IntEnum
from typing import Final

from quorate.core.errors import Unavailable
from quorate.core.wire.limits import WireLimits


class ProtocolError(Unavailable):
    """The peer violated the protocol. The connection must be closed."""


class Kind(IntEnum):
    """What a frame carries."""

    MESSAGE = 1
    CHUNK = 2
    PING = 3
    """From the host that dialled: answered by ACK on the same connection and PONG on the other."""
    PONG = 4
    ACK = 5
    HANDSHAKE = 6
    CLOSE = 7
    """The last frame: a reason, in CBOR."""
    NOTICE = 8
    """A problem to report to an operator, in CBOR. The connection stays open."""


HEADER: Final = struct.Struct(">IB")
HEADER_BYTES: Final = HEADER.size
_CHUNK: Final = struct.Struct(">IB")
_NUMBER: Final = struct.Struct(">Q")
_LENGTH: Final = struct.Struct(">I")

BEFORE_AUTHENTICATION: Final = frozenset({Kind.HANDSHAKE, Kind.CLOSE})
"""The frames that an acceptor allows before authentication."""
FROM_ACCEPTOR: Final = frozenset({Kind.HANDSHAKE, Kind.CLOSE, Kind.NOTICE, Kind.ACK})
"""The frames that a dialler allows. Messages never travel in this direction."""
FROM_DIALLER: Final = frozenset({Kind.MESSAGE, Kind.CHUNK, Kind.PING, Kind.PONG, Kind.CLOSE})

_MESSAGE: Final = int(Kind.MESSAGE)
_CHUNK_KIND: Final = int(Kind.CHUNK)

Event = tuple[int, bytes]
"""(kind, payload). A chunked message appears as one MESSAGE."""


def frame(kind: Kind, payload: bytes) -> bytes:
    """Encode one frame."""
    return HEADER.pack(len(payload) + 1, kind) + payload


def number_frame(kind: Kind, number: int) -> bytes:
    """Encode a PING, PONG or ACK."""
    return HEADER.pack(9, kind) + _NUMBER.pack(number)


def number_of(payload: bytes) -> int:
    """The number in a PING, PONG or ACK. Raises ProtocolError when it is not 8 bytes."""
    if len(payload) != 8:
        raise ProtocolError(f"a ping, pong or ack has {len(payload)} bytes instead of 8")
    return _NUMBER.unpack(payload)[0]


def chunk_frame(message_id: int, piece: bytes | memoryview, *, last: bool) -> bytes:
    """Encode one chunk of a message that is too long for a frame."""
    head = HEADER.pack(len(piece) + 6, _CHUNK_KIND) + _CHUNK.pack(message_id, last)
    return b"".join((head, piece))


class Decoder:
    """Splits a stream into frames and reassembles chunked messages.

    Frames outside the kinds and size set by `restrict` raise `ProtocolError`.
    """

    def __init__(self, limits: WireLimits) -> None:
        self._limits = limits
        self._rest = bytearray()
        self._parts: dict[int, bytearray] = {}
        self._parts_bytes = 0
        self._offset = 0
        self.restrict(BEFORE_AUTHENTICATION, limits.handshake_frame_bytes_max)

    def restrict(self, kinds: frozenset[Kind], frame_bytes_max: int) -> None:
        """From the next feed on accept only `kinds`, up to `frame_bytes_max` bytes each."""
        self._kinds = frozenset(int(kind) for kind in kinds)
        self._frame_bytes_max = frame_bytes_max

    def feed(self, data: bytes) -> list[Event]:
        """The frames that `data` completes, in order. Raises ProtocolError."""
        rest = self._rest
        if rest:
            rest += data
            if len(rest) < 4 or len(rest) < 4 + self._length(rest, 0):
                return []
            data = rest.take_bytes()
        events: list[Event] = []
        at = self._cut(data, events)
        if at < len(data):
            rest += memoryview(data)[at:]
        self._offset += at
        return events

    def statistics(self) -> dict[str, object]:
        """Return the buffer sizes: `rest_bytes`, `reassembly_bytes` and `reassembly_messages`."""
        return {
            "rest_bytes": len(self._rest),
            "reassembly_bytes": self._parts_bytes,
            "reassembly_messages": len(self._parts),
        }

    def _length(self, buffer: bytes | bytearray, at: int) -> int:
        (length,) = _LENGTH.unpack_from(buffer, at)
        if not 0 < length <= self._frame_bytes_max:
            raise ProtocolError(self._bad_length(length, bytes(buffer[at : at + 5]), at))
        return length

    def _cut(self, buffer: bytes, events: list[Event]) -> int:
        """Append the complete frames in `buffer` to `events`, and return the remainder's offset."""
        at, size = 0, len(buffer)
        frame_bytes_max, kinds, unpack = self._frame_bytes_max, self._kinds, _LENGTH.unpack_from
        while size - at >= 4:
            (length,) = unpack(buffer, at)
            if not 0 < length <= frame_bytes_max:
                raise ProtocolError(self._bad_length(length, buffer[at : at + 5], at))
            end = at + 4 + length
            if size > at + 4 and buffer[at + 4] not in kinds:
                raise ProtocolError(self._bad_kind(buffer[at + 4], at))
            if end > size:
                break
            kind = buffer[at + 4]
            if kind == _CHUNK_KIND:
                whole = self._join(buffer, at + 5, end)
                if whole is not None:
                    events.append((_MESSAGE, whole))
            else:
                events.append((kind, buffer[at + 5 : end]))
            at = end
        return at

    def _join(self, buffer: bytes, start: int, end: int) -> bytes | None:
        where = self._offset + start
        if end - start <= 5:
            raise ProtocolError(f"an empty message chunk at byte {where}")
        message_id, last = _CHUNK.unpack_from(buffer, start)
        if last > 1:
            raise ProtocolError(f"a chunk has the invalid flags {last:#x} at byte {where}")
        part = self._parts.get(message_id)
        if part is None:
            if len(self._parts) >= self._limits.reassembly_messages_max:
                raise ProtocolError(
                    f"more than {self._limits.reassembly_messages_max} chunked messages at once "
                    f"(reassembly_messages_max) at byte {where}"
                )
            part = self._parts[message_id] = bytearray()
        size = end - start - 5
        self._parts_bytes += size
        if (
            len(part) + size > self._limits.message_bytes_max
            or self._parts_bytes > self._limits.reassembly_bytes_max
        ):
            raise ProtocolError(
                f"a chunked message exceeds message_bytes_max ({self._limits.message_bytes_max}) "
                f"or reassembly_bytes_max at byte {where}"
            )
        part += memoryview(buffer)[start + 5 : end]
        if not last:
            return None
        del self._parts[message_id]
        self._parts_bytes -= len(part)
        return part.take_bytes()

    def _bad_length(self, length: int, head: bytes, at: int) -> str:
        where = f"at byte {self._offset + at}"
        if head[:2] == b"\x16\x03":
            return f"this looks like TLS, but this port does not use TLS, {where}"
        if head[:4].isalpha() or head[:3] == b"GET":
            return f"this looks like text (perhaps HTTP), not frames, {where}"
        if length == 0:
            return f"a frame of length 0 {where}"
        return f"a frame of {length} bytes is over the limit of {self._frame_bytes_max} {where}"

    def _bad_kind(self, kind: int, at: int) -> str:
        known = kind in list(Kind)
        text = f"unexpected {Kind(kind).name} frame" if known else f"unknown frame kind {kind:#x}"
        return f"{text} at byte {self._offset + at}"
