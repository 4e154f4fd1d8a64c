"""Writes and verifies the frames of a backup file (format 1).

A file starts with `PREAMBLE`, a short description of the format. Frames follow without gaps:

    length of the body      4 bytes, big endian
    seal                    16 bytes: BLAKE2b of the previous seal, the length and the body
    body                    CBOR: [kind, ...]

The chain of seals (checksums) starts with the hash of `PREAMBLE`. A changed byte, or a lost, moved
or duplicated frame, is therefore detected at that frame. A file without an "end" frame is
unfinished or truncated. The bodies, called parts, are:

    ["about", {facts}]                        first, once
    ["table", name, [[key, value], ...]]      records of the group's state
    ["store", name, {facts}]                  the start of a store
    ["states", name, [[key, state], ...]]     keys of that store, each with its complete state
    ["conflicts", name, [conflict, ...]]      its conflict feed, oldest first
    ["failed", why]                           the writer could not finish the file
    ["end", {counts}]                         last, once
"""

from collections.abc import Iterator
from hashlib import blake2b
from struct import Struct
from typing import Any, BinaryIO, Final, cast

from quorate.core.errors import CorruptStorage, UsageError
from quorate.core.values import codec

BACKUP_FORMAT: Final = 1
SIGN: Final = b"quorate backup, format "
PREAMBLE: Final = (
    SIGN
    + b"%d\n" % BACKUP_FORMAT
    + b"""After this text: frames of a length (4 bytes, big endian), a seal (16 bytes) and a body.
The seal is BLAKE2b over the seal before, the length and the body; the first stands on this text's.
The body is CBOR, [kind, ...]; the last kind is "end". `quorate restore FILE --check` reads it all.
\0"""
)
FRAME_BYTES_MAX: Final = 1 << 30
HEAD: Final = Struct(">I16s")
_LENGTH: Final = Struct(">I")
_SEAL_BYTES: Final = 16
KINDS: Final = ("about", "table", "store", "states", "conflicts", "failed", "end")

Part = list[Any]


def _seal(*parts: bytes) -> bytes:
    hasher = blake2b(digest_size=_SEAL_BYTES)
    for part in parts:
        hasher.update(part)
    return hasher.digest()


class FrameWriter:
    """Builds the frames of one file, in order. The caller writes `PREAMBLE` before the first."""

    def __init__(self) -> None:
        self._before = _seal(PREAMBLE)

    def frame(self, *part: Any) -> bytes:
        """Return the frame for one part."""
        body = codec.dumps(list(part))
        if len(body) > FRAME_BYTES_MAX:
            raise UsageError(f"a part of {len(body)} bytes does not fit into a backup file")
        length = _LENGTH.pack(len(body))
        self._before = _seal(self._before, length, body)
        return b"".join((length, self._before, body))


def parts_of(file: BinaryIO, size_bytes: int, name: str) -> Iterator[tuple[int, Part]]:
    """Yield (offset, part) for each frame of an open file, including the "end".

    Raises:
        UsageError: The file is not a backup, or has a newer format.
        CorruptStorage: The file is damaged, truncated or unfinished. The message gives the offset.
    """
    _read_preamble(file.read(len(PREAMBLE)), name)
    before = _seal(PREAMBLE)
    at = len(PREAMBLE)
    while True:
        head = file.read(HEAD.size)
        if len(head) < HEAD.size:
            raise _cut_off(name, at, size_bytes)
        length, seal = cast("tuple[int, bytes]", HEAD.unpack(head))
        if length > size_bytes - at - HEAD.size or length > FRAME_BYTES_MAX:
            raise damaged(name, at, "a part is longer than the rest of the file: it was cut off")
        body = file.read(length)
        if _seal(before, head[: _LENGTH.size], body) != seal:
            raise damaged(name, at, "a part does not match its checksum")
        part = _part(body, name, at)
        yield at, part
        before, at = seal, at + HEAD.size + length
        if part[0] == "end":
            break
    if at != size_bytes:
        raise damaged(name, at, f"{size_bytes - at} bytes follow its end")


def _read_preamble(found: bytes, name: str) -> None:
    if found == PREAMBLE:
        return
    if found and PREAMBLE.startswith(found):
        raise _cut_off(name, 0, len(found))
    if not found.startswith(SIGN):
        raise UsageError(f"{name} is not a backup that `quorate backup` made")
    number = found[len(SIGN) :].partition(b"\n")[0]
    if number.isdigit() and int(number) > BACKUP_FORMAT:
        raise UsageError(
            f"{name} is a backup of format {int(number)}; this program reads up to format "
            f"{BACKUP_FORMAT}: restore it with the release that wrote it, or a later one"
        )
    raise damaged(name, 0, "its preamble was changed")


def _part(body: bytes, name: str, at: int) -> Part:
    try:
        part = codec.loads(body)
    except codec.Malformed as error:
        raise damaged(name, at, str(error)) from error
    if not isinstance(part, list) or not part or part[0] not in KINDS:
        raise damaged(name, at, "a part has an unknown kind")
    return cast(Part, part)


def damaged(name: str, at: int, why: str) -> CorruptStorage:
    """Return the error for a file that is damaged at byte `at`."""
    return CorruptStorage(f"the backup {name} is damaged at byte {at}: {why}. Use another backup")


def _cut_off(name: str, at: int, size_bytes: int) -> CorruptStorage:
    return CorruptStorage(
        f"the backup {name} is cut off: it has {size_bytes} bytes, and the data that starts at "
        f"byte {at} is incomplete. Use another backup"
    )
