"""Reads a table in chunks of bounded size. A chunk ends with the record that reaches the bound."""

from typing import Final

from quorate.core.storage.engine import Engine, Record

PIECE_BYTES_MAX: Final = 224 << 10


def piece(
    engine: Engine, table: str, start: bytes, stop: bytes | None = None
) -> tuple[list[Record], bytes | None]:
    """Return a chunk of records with start <= key < stop, and the next chunk's start or None."""
    rows = engine.scan(table, start, stop, bytes_max=PIECE_BYTES_MAX)
    if sum(len(key) + len(value) for key, value in rows) < PIECE_BYTES_MAX:
        return rows, None
    return rows, rows[-1][0] + b"\0"
