"""Decides when a database file has enough free pages to be rewritten."""

import logging
from typing import Final

from quorate.core.errors import QuorateError
from quorate.core.storage.lmdb_engine import LmdbEngine

log = logging.getLogger("quorate")

FREE_BYTES_MIN: Final = 16 << 20
FREE_RATIO: Final = 0.75
"""Free pages may reach this share of the used ones. With 256 MiB each of history and log, the four
files then stay below twice the live data plus 1 GiB.
"""
AT_START_BYTES_MAX: Final = 64 << 20
"""A file with more live data would delay the start, so it is left to the background."""


def free_pages_bytes(file: LmdbEngine) -> int:
    """Return about how much a rewrite of the file would free."""
    return file.map.used_bytes() - file.live_bytes()


def is_wasteful(file: LmdbEngine) -> bool:
    """Return whether the file should be rewritten."""
    return free_pages_bytes(file) >= max(FREE_BYTES_MIN, FREE_RATIO * file.live_bytes())


def rewrite_at_start(*engines: object) -> None:
    """Rewrite the small wasteful files among `engines`, which must not be in service yet.

    This needs no lock, so it also frees the disk of a host that cannot reach the cluster.
    """
    for file in engines:
        if not isinstance(file, LmdbEngine):
            continue
        try:
            if is_wasteful(file) and file.live_bytes() <= AT_START_BYTES_MAX:
                file.rewrite_blocking()
        except QuorateError as error:  # if the file has become unusable, its next use says so
            log.warning("%s", error)
