"""What Linux allows this process: the bounds of a container, or of a unit of systemd.

The law of this file: the tightest bound counts, of its own control group and all above it, in
version 1 or 2. What cannot be read is no bound.
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

MEMORY_FILES: Final = {
    "": ("memory.max", "memory.current", ""),
    "memory": ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
}
"""Controller (none in version 2) -> (bound, use, what rows of `memory.stat` begin with)."""
CPU_FILES: Final = {"": ("cpu.max",), "cpu": ("cpu.cfs_quota_us", "cpu.cfs_period_us")}


class ControlGroups:
    """`root`: where they are mounted; `own`: the file that names those of this process."""

    def __init__(self, root: Path, own: Path) -> None:
        self._root = root
        self._paths: dict[str, str] = {}
        with suppress(OSError, ValueError):
            for row in own.read_text().splitlines():
                _, controllers, path = row.split(":", 2)
                self._paths |= dict.fromkeys(controllers.split(","), path.lstrip("/"))
        self._memory = [
            (folder / bound, folder / use, prefix)
            for controller, (bound, use, prefix) in MEMORY_FILES.items()
            for folder in self._having(controller, bound)
        ]

    def _having(self, controller: str, file: str) -> Iterator[Path]:
        own = Path(self._paths.get(controller, ""))
        for path in (own, *own.parents):
            with suppress(OSError):
                if (self._root / controller / path / file).exists():
                    yield self._root / controller / path

    def cores(self, there: int) -> int:
        """How many of those that are `there` it may keep busy; a part of one counts as one."""
        for controller, files in CPU_FILES.items():
            for folder in self._having(controller, files[0]):
                with suppress(OSError, ValueError):
                    text = " ".join((folder / file).read_text() for file in files)
                    quota, period = map(int, text.split())
                    if quota > 0 and period > 0:
                        there = min(there, math.ceil(quota / period))
        return there

    def memory(self, there_bytes: int) -> tuple[int, float]:
        """(bytes allowed, how full the fullest group is). The page cache does not count: the
        kernel gives it back when asked."""
        allowed_bytes, full = there_bytes, 0.0
        for bound, use, prefix in self._memory:
            with suppress(OSError, ValueError):
                if 0 < (bound_bytes := _number_in(bound)) < there_bytes:
                    allowed_bytes = min(allowed_bytes, bound_bytes)
                    used_bytes = _number_in(use) - _cache_bytes(use.parent, prefix)
                    full = max(full, used_bytes / bound_bytes)
        return allowed_bytes, full


def _number_in(path: Path) -> int:
    """Read every second, so without a file object: three system calls for nine."""
    file = os.open(path, os.O_RDONLY)
    try:
        return int(os.read(file, 64))
    finally:
        os.close(file)


def _cache_bytes(folder: Path, prefix: str) -> int:
    with suppress(OSError, ValueError):
        rows = dict(row.split() for row in (folder / "memory.stat").read_text().splitlines())
        return sum(int(rows.get(f"{prefix}{kind}_file", 0)) for kind in ("active", "inactive"))
    return 0
