"""The size of an LMDB map: address space that is reserved, not disk that is used.

The law of this file: the map grows only while no write transaction and no copy is open; readers are
never open between calls, since they belong to the owning thread, which is the one that grows it.
"""

from __future__ import annotations

import mmap
from pathlib import Path

import lmdb  # tidy-ok: one of the files of its home, a shell around the map

from quorate.core.errors import StorageFull

_SPARE_BYTES = 64 << 20
"""Addresses that the rest of the process keeps when the map grows."""
_LOAN_BYTES_MIN = 1 << 20


class LmdbMap:
    """Doubles when half used, up to a limit. Who only deletes may go a little beyond it for as long
    as that takes: LMDB needs new pages to give up old ones, and a full map would stay full.
    """

    def __init__(self, env: lmdb.Environment, size_max_bytes: int) -> None:
        self._env = env
        self._size_max_bytes = size_max_bytes
        self._page_bytes = env.stat()["psize"]
        self.size_bytes: int = env.info()["map_size"]
        self.grown = 0
        self._lent = False

    def used_bytes(self) -> int:
        """The size that the data file has reached (pages that were freed count: they are used
        again).
        """
        return (self._env.info()["last_pgno"] + 1) * self._page_bytes

    def room_bytes(self) -> int:
        """What the file may grow by before the map must."""
        return self.size_bytes - self.used_bytes()

    def is_due(self) -> bool:
        """Time to grow, or to give back what was lent."""
        may_grow = self.size_bytes < self._size_max_bytes
        return self._lent or (may_grow and 2 * self.used_bytes() > self.size_bytes)

    def settle(self) -> None:
        """What is due."""
        if self._lent:
            self._lent = False
            self._resize(max(self._size_max_bytes, self.used_bytes()))
        else:
            self.grow()

    def lend(self) -> bool:
        """Room beyond the limit for one transaction that deletes; False when it has it already."""
        if self._lent:
            return False
        loan_bytes = max(_LOAN_BYTES_MIN, self._size_max_bytes // 32)
        self._lent = _has_addresses(loan_bytes)
        if self._lent:
            self._resize(self.size_bytes + loan_bytes)
        return self._lent

    def grow(self) -> bool:
        """Doubles the map; False when it is at its limit or the process has no more addresses."""
        wanted = min(2 * self.size_bytes, self._size_max_bytes)
        more = wanted - self.size_bytes
        if more <= 0 or not _has_addresses(more + _SPARE_BYTES):
            return False
        self._resize(wanted)
        self.grown += 1
        return True

    def _resize(self, size_bytes: int) -> None:
        self._env.set_mapsize(size_bytes)
        self.size_bytes = size_bytes

    def is_full(self, folder: Path) -> StorageFull:
        """What to say when it does not grow and a write does not fit."""
        if self.size_bytes < self._size_max_bytes:
            return StorageFull(
                f"the store in {folder} needs more addresses than this process may use: raise its "
                "limit (`ulimit -v`, `LimitAS=`) and start this host again"
            )
        return StorageFull(
            f"the store in {folder} has reached map_size_max_bytes ({self.size_bytes} bytes; of a "
            "host's log it is the setting log_map_bytes_max): raise it, or let compaction free "
            "space"
        )


def _has_addresses(count_bytes: int) -> bool:
    """Asked first, since LMDB gives up the map it has before it asks for the larger one."""
    flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | getattr(mmap, "MAP_NORESERVE", 0)
    try:
        mmap.mmap(-1, count_bytes, flags=flags, prot=mmap.PROT_READ).close()
    except (OSError, OverflowError, ValueError):
        return False
    return True
