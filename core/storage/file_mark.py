"""What tells a file from its copy: the number of its inode, and when that was made.

The law of this file: a copy into new files is noticed; `seal.py` notices one over the old files. An
image of a whole disk that is put back has the same marks: its age shows only to those who remember
what it acknowledged.
"""

from __future__ import annotations

import ctypes
import os
import struct
from pathlib import Path

_AT_FDCWD = -100
_INODE, _BIRTH = 0x100, 0x800
_STATX_BYTES = 256
_BIRTH_AT = 80


def file_mark(path: Path) -> str:
    """The mark of a file that is there; without the birth where the system does not tell it."""
    return f"{path.stat().st_ino:x}.{born_ns(path):x}"


def born_ns(path: Path) -> int:
    """When the inode was made, in nanoseconds; 0 when nobody knows."""
    known = getattr(path.stat(), "st_birthtime", None)
    if known is not None:
        return int(known * 1e9)
    ask = getattr(ctypes.CDLL(None, use_errno=True), "statx", None)
    found = ctypes.create_string_buffer(_STATX_BYTES)
    if ask is None or ask(_AT_FDCWD, os.fsencode(path), 0, _INODE | _BIRTH, found) != 0:
        return 0
    (told,) = struct.unpack_from("=I", found.raw)
    seconds, nanoseconds = struct.unpack_from("=qI", found.raw, _BIRTH_AT)
    return seconds * 10**9 + nanoseconds if told & _BIRTH else 0
