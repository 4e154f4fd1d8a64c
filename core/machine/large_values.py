"""Stores values that are too large for one command, as chunks in a table of their own.

A writer uploads the chunks, and then writes a short reference in place of the value. A row holds
every reference that occurs anywhere in its bytes, so a reference can be a field of another record.

Invariants:

- An upload counts the rows that hold it. It has a deadline exactly while that count is zero.
- An upload is deleted whole, by the first tick after its deadline that has room for it.
- An upload ID is random and is never used again, so a row that names an unknown upload holds
  nothing, both when it is written and when it is deleted.
"""

from collections.abc import Callable, Iterable
from hashlib import sha256
from struct import Struct
from typing import Any, Final, NamedTuple

from quorate.core.machine import limits
from quorate.core.machine.expiry import ExpiryIndex
from quorate.core.machine.results import MALFORMED, UPLOAD_GONE, Result
from quorate.core.machine.store import LARGE, prefix_stop
from quorate.core.machine.write_batch import WriteBatch

MAGIC: Final = b"\xfelarge\x00\x01"
"""How a reference starts. No CBOR item starts with 0xfe, so no encoded value is a reference."""
MARK: Final = MAGIC[:1]
"""The first byte, for a quick test on the path of every read."""

_REFERENCE: Final = Struct(f">{len(MAGIC)}s{limits.UPLOAD_ID_BYTES}sII32s")
"""(magic, upload ID, number of chunks, size in bytes, SHA-256 of the value)"""
REFERENCE_BYTES: Final = _REFERENCE.size
_ID: Final = slice(len(MAGIC), len(MAGIC) + limits.UPLOAD_ID_BYTES)
_UPLOAD: Final = Struct(">IIQQ")
_HEAD, _CHUNK, _DUE = b"h", b"c", b"d"


class Upload(NamedTuple):
    """The record of an upload."""

    chunks: int
    received: int
    holders: int
    deadline_ms: int


def reference_to(upload: bytes, chunks: int, size_bytes: int, digest: bytes) -> bytes:
    return _REFERENCE.pack(MAGIC, upload, chunks, size_bytes, digest)


def hash_reference(value: bytes) -> bytes:
    """Return a reference without an upload, which can stand for `value` in a comparison."""
    return reference_to(b"", 0, len(value), sha256(value).digest())


def is_reference(data: bytes) -> bool:
    return len(data) == REFERENCE_BYTES and data.startswith(MAGIC)


def references_in(data: bytes) -> list[bytes]:
    """Return the references that occur anywhere in `data`."""
    references, at = list[bytes](), data.find(MAGIC)
    while 0 <= at <= len(data) - REFERENCE_BYTES:
        references.append(data[at : at + REFERENCE_BYTES])
        at = data.find(MAGIC, at + len(MAGIC))
    return references


def has_references(rows: Iterable[bytes | None]) -> bool:
    """Return whether any of the rows may hold a reference."""
    return MAGIC in b"".join(filter(None, rows))


def size_of(data: bytes) -> int:
    """Return the size of a stored value in bytes, or of the value that it refers to."""
    return _REFERENCE.unpack(data)[3] if is_reference(data) else len(data)


def content_of(reference: bytes) -> bytes:
    """Return the size and hash, which are equal for equal values."""
    return reference[-36:]


def chunk_keys(reference: bytes) -> list[bytes]:
    """Return the keys of a value's chunks, in order."""
    _, upload, chunks, _, _ = _REFERENCE.unpack(reference)
    return [_chunk_key(upload, at) for at in range(min(chunks, limits.UPLOAD_CHUNKS_MAX))]


def _chunk_key(upload: bytes, position: int) -> bytes:
    return _CHUNK + upload + position.to_bytes(2)


def if_held(get: Callable[[str, bytes], bytes | None], key: bytes, row: bytes) -> bytes | None:
    """Return a row of this table for a backup, where an upload without holders has no chunks."""
    head = key[:1] != _DUE and get(LARGE, _HEAD + key[1 : 1 + limits.UPLOAD_ID_BYTES])
    if not head or (upload := Upload(*_UPLOAD.unpack(head))).holders:
        return row
    return _UPLOAD.pack(*upload._replace(received=0)) if key[:1] == _HEAD else None


class LargeValues:
    """The uploads. `count` is their number; while it is 0, no row needs to be searched."""

    __slots__ = ("_expiry", "_fx", "count", "handlers")

    def __init__(self, fx: WriteBatch, expiry: ExpiryIndex) -> None:
        self._fx = fx
        self._expiry = expiry
        self.count = 0
        self.handlers: dict[int, Callable[[list[Any]], Result]] = {}
        """The command handlers by operation. `Machine` sets them, and `count`."""

    # --- commands ---------------------------------------------------------------------------------

    def put_chunk(self, command: list[Any]) -> Result:
        """Return `[revision, chunks received]`. A repeated chunk changes nothing."""
        _, _, upload, chunks, position, data = command
        fx, key, before = self._fx, _chunk_key(upload, position), self._upload(upload)
        now = before or Upload(chunks, 0, 0, 0)
        if now.chunks != chunks:
            return MALFORMED
        if fx.get(LARGE, key) is None:
            fx.put(LARGE, key, data)
            now = now._replace(received=now.received + 1)
            self._save(upload, before, now, limits.UPLOAD_KEPT_MS)
        return [fx.revision, now.received]

    def with_uploads(self, command: list[Any]) -> Result:
        """Return the result of the inner command, which runs only if the uploads are complete."""
        sequence, _, references, inner = command
        if not all(map(self._is_complete, references)):
            return UPLOAD_GONE
        return self.handlers[inner[0]]([sequence, *inner])

    def _is_complete(self, reference: bytes) -> bool:
        state = self._upload(reference[_ID])
        return state is not None and state.received == state.chunks == len(chunk_keys(reference))

    # --- holding and collecting -------------------------------------------------------------------

    def replace(self, old: bytes, new: bytes) -> None:
        """Record that a row's value changes from `old` to `new`. Pass b"" for no row."""
        released, held = references_in(old), references_in(new)
        if released != held:
            for reference in held:
                self._hold(reference[_ID], 1)
            for reference in released:
                self._hold(reference[_ID], -1)

    def _hold(self, upload: bytes, change: int) -> None:
        before = self._upload(upload)
        if before is not None and before.holders + change >= 0:
            now = before._replace(holders=before.holders + change)
            self._save(upload, before, now, limits.RELEASED_KEPT_MS)

    def _save(self, upload: bytes, before: Upload | None, now: Upload, kept_ms: int) -> None:
        """Write an upload's record. If nothing holds it, it is due after `kept_ms`."""
        fx = self._fx
        deadline_ms = 0 if now.holders else self._expiry.now_ms + kept_ms
        if before is None:
            self.count += 1
        elif before.deadline_ms:
            fx.delete(LARGE, _DUE + before.deadline_ms.to_bytes(8) + upload)
        if deadline_ms:
            fx.put(LARGE, _DUE + deadline_ms.to_bytes(8) + upload, b"\1")
        fx.put(LARGE, _HEAD + upload, _UPLOAD.pack(*now[:3], deadline_ms))

    def collect(self, now_ms: int) -> None:
        """Delete one batch of the uploads that are due."""
        fx, deleted = self._fx, 0
        stop = _DUE + (now_ms + 1).to_bytes(8)
        for row, _ in fx.scan(LARGE, _DUE, stop, limit=limits.COLLECTED_CHUNKS_MAX):
            upload = row[-limits.UPLOAD_ID_BYTES :]
            state = self._upload(upload)
            assert state is not None  # an upload and its index row are written together
            for position in range(state.chunks):
                fx.delete(LARGE, _chunk_key(upload, position))
            fx.delete(LARGE, _HEAD + upload)
            fx.delete(LARGE, row)
            self.count, deleted = self.count - 1, deleted + state.chunks
            if deleted >= limits.COLLECTED_CHUNKS_MAX:
                break

    def recount(self) -> None:
        """Set `count` from the stored uploads."""
        self.count = len(self._fx.scan(LARGE, _HEAD, prefix_stop(_HEAD)))

    # --- reads ------------------------------------------------------------------------------------

    def next_ms(self) -> int | None:
        """Return the earliest deadline, or None if every upload is held."""
        rows = self._fx.scan(LARGE, _DUE, _HEAD, limit=1) if self.count else ()
        return int.from_bytes(rows[0][0][1:9]) if rows else None

    def chunk(self, key: bytes) -> bytes | None:
        is_chunk = key.startswith(_CHUNK) and len(key) == limits.UPLOAD_ID_BYTES + 3
        return self._fx.get(LARGE, key) if is_chunk else None

    def _upload(self, upload: bytes) -> Upload | None:
        data = self._fx.get(LARGE, _HEAD + upload)
        return None if data is None else Upload(*_UPLOAD.unpack(data))
