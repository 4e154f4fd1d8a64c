"""Compresses large batches for distant hosts.

Compressing a megabyte of text takes about 15 ms and shrinks it to a fifth. That is slower than
sending it over a local network, but faster over a wide-area link. Only large batches for hosts at
least `FAR_S` away are compressed, and only if a sample shrinks.
"""

from __future__ import annotations

import zlib
from typing import Any, Final

from quorate.core import codec

FAR_S: Final = 0.005
"""The round-trip time from which compression is worthwhile."""
LARGE_BYTES: Final = 16 * 1024
SAMPLE_BYTES: Final = 4096
WORTH_RATIO: Final = 0.7
PACKED_BYTES_MAX: Final = 4 * 1024 * 1024
"""Compressing a larger batch would stall the event loop."""
UNPACKED_BYTES_MAX: Final = 16 * 1024 * 1024


def is_worth_packing(size_bytes: int) -> bool:
    return LARGE_BYTES <= size_bytes <= PACKED_BYTES_MAX


def packed(batch: list[Any]) -> bytes | None:
    """Compress a batch. Returns None if it would not get much smaller."""
    data = codec.dumps(batch)
    middle = len(data) // 2
    sample = data[middle : middle + SAMPLE_BYTES]
    if len(zlib.compress(sample, 1)) > WORTH_RATIO * len(sample):
        return None
    return zlib.compress(data, 1)


def unpacked(data: bytes) -> Any:
    """Decompress a batch. Raises `ValueError` if it is malformed."""
    unpacker = zlib.decompressobj()
    try:
        batch = unpacker.decompress(data, UNPACKED_BYTES_MAX)
    except zlib.error as error:
        raise ValueError(f"a compressed batch cannot be decompressed: {error}") from error
    if not unpacker.eof:
        raise ValueError(f"a compressed batch is truncated, or has over {UNPACKED_BYTES_MAX} bytes")
    return codec.loads(batch)
