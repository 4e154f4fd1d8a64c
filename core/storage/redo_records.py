"""The format of redo records, and their recovery after a crash.

A record is one commit. It has a little-endian header of salt (8 bytes), number (u64), length (u32)
and a CRC32 of these and the body (u32). The body and zero padding to a whole block follow. The body
is a flat CBOR list of table, key and value for each write, with null for a delete.

Each record is synced before the next and shares no block, so only the last one can be torn. A gap
before another record is corruption. The salt is random and is kept in the store. It distinguishes
current records from older ones and from the contents of values.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from struct import Struct
from typing import Any, Final, NamedTuple

from quorate.core.storage.checksums import crc32
from quorate.core.storage.file_errors import damaged
from quorate.core.values import codec

BLOCK_BYTES: Final = 4096
SALT_BYTES: Final = 8
_HEAD: Final = Struct("<8sQI")
_BODY_AT: Final = _HEAD.size + 4


class RedoCheckpoint(NamedTuple):
    """A store's checkpoint: it contains the records with this salt up to this number."""

    salt: bytes
    number: int


def record_of(mark: RedoCheckpoint, writes: list[Any]) -> bytes:
    """Encode a commit as a record, padded to whole blocks."""
    body = codec.dumps(writes)
    head = _HEAD.pack(*mark, len(body))
    check = crc32(body, crc32(head)).to_bytes(4, "little")
    return b"".join((head, check, body, bytes(-(_BODY_AT + len(body)) % BLOCK_BYTES)))


def writes_behind(mark: RedoCheckpoint, files: Iterable[bytes], folder: Path) -> list[list[Any]]:
    """The commits that the store lacks, in order. Raises `CorruptStorage`."""
    records = dict(record for data in files for record in _whole(data, mark))
    numbers = range(mark.number + 1, mark.number + 1 + len(records))
    if missing := [number for number in numbers if number not in records]:
        raise damaged(
            folder, f"its redo files have commit {max(records)}, but commit {missing[0]} is missing"
        )
    return [codec.loads(records[number]) for number in numbers]


def _whole(data: bytes, mark: RedoCheckpoint) -> Iterator[tuple[int, bytes]]:
    for at in range(0, len(data) - _BODY_AT, BLOCK_BYTES):
        salt, number, size = _HEAD.unpack_from(data, at)
        if salt == mark.salt and number > mark.number:
            head, body = data[at : at + _BODY_AT], data[at + _BODY_AT : at + _BODY_AT + size]
            if crc32(body, crc32(head[:-4])).to_bytes(4, "little") == head[-4:]:
                yield number, body
