"""Reads a process's CPU time, memory and disk use.

The functions raise `psutil.NoSuchProcess` if the process is gone.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import psutil

MB = 1_000_000


def cpu_s(pid: int) -> float:
    """Seconds of processor time, user and system, of a process with all its threads."""
    times = psutil.Process(pid).cpu_times()
    return times.user + times.system


def memory_mb(pid: int) -> dict[str, float]:
    """`rss` (resident) and `anonymous` (its own, without mapped files), in MB of 10**6 bytes."""
    memory = psutil.Process(pid).memory_info()
    shared = getattr(memory, "shared", 0)  # only Linux reports it
    return {"rss": memory.rss / MB, "anonymous": (memory.rss - shared) / MB}


def written_bytes(pid: int) -> float:
    """Bytes a process caused to be sent to the disk; nan where the system does not count them."""
    try:
        return psutil.Process(pid).io_counters().write_bytes
    except (psutil.AccessDenied, AttributeError):
        return math.nan


def folder_bytes(folder: Path) -> int:
    """Return the disk space used under `folder`, ignoring files that disappear meanwhile."""
    total = 0
    for path in folder.rglob("*"):
        with contextlib.suppress(OSError):
            total += path.lstat().st_blocks * 512
    return total


def bytes_per_item(
    items: int, before: Mapping[str, Any], after: Mapping[str, Any], prefix: str = ""
) -> dict[str, float]:
    """Return the growth of each host's `memory_mb` per item, on the fullest host and on all."""
    figures: dict[str, float] = {}
    for kind, suffix in (("rss", ""), ("anonymous", "_anonymous")):
        growth = [(after[host][kind] - before[host][kind]) * MB / items for host in before]
        figures[f"{prefix}bytes_host_max{suffix}"] = max(growth)
        figures[f"{prefix}bytes_all{suffix}"] = sum(growth)
    return figures
