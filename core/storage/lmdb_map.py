"""Manages the size of an LMDB map, which reserves address space and uses no disk.

The map may be resized only while no write transaction or copy is open. Reads need no check, because
they run on the owning thread, which also does the resizing.
"""

import mmap
from pathlib import Path

import lmdb  # tidy-ok: one of the files of its home, a shell around the map

from quorate.core.errors import StorageFull

_SPARE_BYTES = 64 << 20
"""The address space left for the rest of the process when the map grows."""
_LOAN_BYTES_MIN = 1 << 20


class LmdbMap:
    """A map that doubles when half used, up to a limit.

    A transaction that only deletes may briefly exceed the limit. LMDB needs new pages to free old
    ones, so a full map would otherwise stay full.
    """

    def __init__(self, env: lmdb.Environment, size_max_bytes: int) -> None:
        self._env = env
        self._size_max_bytes = size_max_bytes
        self._page_bytes = env.stat()["psize"]
        self.size_bytes: int = env.info()["map_size"]
        self.grown = 0
        self._lent = False

    def move(self, env: lmdb.Environment) -> None:
        """Manage the map of the file that has replaced the previous one."""
        self._env, self.size_bytes = env, env.info()["map_size"]

    def used_bytes(self) -> int:
        """Return the size of the data file, including freed pages that await reuse."""
        return (self._env.info()["last_pgno"] + 1) * self._page_bytes

    def room_bytes(self) -> int:
        """Return how much the file can grow within the current map."""
        return self.size_bytes - self.used_bytes()

    def is_due(self) -> bool:
        """Return whether the map should grow, or shrink back after `lend`."""
        may_grow = self.size_bytes < self._size_max_bytes
        return self._lent or (may_grow and 2 * self.used_bytes() > self.size_bytes)

    def settle(self) -> None:
        """Grow the map, or shrink it back after `lend`."""
        if self._lent:
            self._lent = False
            self._resize(max(self._size_max_bytes, self.used_bytes()))
        else:
            self.grow()

    def lend(self) -> bool:
        """Exceed the limit for one deleting transaction. Return False if that is done or
        impossible.
        """
        if self._lent:
            return False
        loan_bytes = max(_LOAN_BYTES_MIN, self._size_max_bytes // 32)
        self._lent = _has_addresses(loan_bytes)
        if self._lent:
            self._resize(self.size_bytes + loan_bytes)
        return self._lent

    def grow(self) -> bool:
        """Double the map. Return False if it is at its limit or there is no more address space."""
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
        """Return the error for a write that does not fit a map that cannot grow."""
        if self.size_bytes < self._size_max_bytes:
            return StorageFull(
                f"the store in {folder} needs more address space than this process may use: raise "
                "its limit (`ulimit -v`, `LimitAS=`) and restart this host"
            )
        return StorageFull(
            f"the store in {folder} has reached map_size_max_bytes ({self.size_bytes} bytes; for "
            "a host's log, the setting is log_map_bytes_max): raise it, or let compaction free "
            "space"
        )


def _has_addresses(count_bytes: int) -> bool:
    """Test for free address space first, because LMDB unmaps before it maps the larger size."""
    flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | getattr(mmap, "MAP_NORESERVE", 0)
    try:
        mmap.mmap(-1, count_bytes, flags=flags, prot=mmap.PROT_READ).close()
    except OSError, OverflowError, ValueError:
        return False
    return True
