"""Record checksums: each stored value is prefixed with a CRC32 of its table, key and value.

LMDB 0.9 has no page checksums, so it would otherwise serve corrupted data. Damage that hides a
record from LMDB is found by `pages.py`.
"""

from collections.abc import Callable
from struct import Struct

from zlib_ng import zlib_ng

crc32: Callable[..., int] = zlib_ng.crc32  # pyright: ignore[reportUnknownMemberType, reportUnknownVariableType]
"""Equal to zlib's, and several times faster."""
CRC_BYTES = 4
_pack = Struct("<I").pack


def seed_of(table: str) -> int:
    """Return the CRC32 of the table name, which seeds the checksums of its records."""
    return crc32(table.encode())


def seal(seed: int, key: bytes, value: bytes) -> bytes:
    """The record as stored: CRC32 (4 bytes, little-endian) and the value."""
    return _pack(crc32(value, crc32(key, seed))) + value


def unseal(seed: int, key: bytes, record: bytes) -> bytes | None:
    """The value of a stored record, or None when the checksum does not match."""
    value = record[CRC_BYTES:]
    return value if record.startswith(_pack(crc32(value, crc32(key, seed)))) else None
