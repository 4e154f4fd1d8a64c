"""Reads a process's CPU time, memory and disk use from /proc.

The functions raise `ProcessLookupError` if the process is gone.
"""

from __future__ import annotations

import contextlib
import math
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

MB = 1_000_000


def cpu_s(pid: int) -> float:
    """Seconds of processor time, user and system, of a process with all its threads."""
    fields = _read(pid, "stat").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory_mb(pid: int) -> dict[str, float]:
    """`rss` (resident) and `anonymous` (its own, without mapped files), in MB of 10**6 bytes."""
    rows = dict(line.split(":", 1) for line in _read(pid, "status").splitlines() if ":" in line)

    def of(name: str) -> float:
        return int(rows[name].split()[0]) * 1024 / MB

    return {"rss": of("VmRSS"), "anonymous": of("RssAnon")}


def written_bytes(pid: int) -> float:
    """Bytes a process caused to be sent to the disk; nan where the system does not count them."""
    try:
        text = _read(pid, "io")
    except ProcessLookupError:
        if not Path(f"/proc/{pid}").exists():
            raise
        return math.nan
    rows = dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
    return float(rows["write_bytes"])


def folder_bytes(folder: Path) -> int:
    """Return the disk space used under `folder`, ignoring files that disappear meanwhile."""
    total = 0
    for path in folder.rglob("*"):
        with contextlib.suppress(OSError):
            total += path.lstat().st_blocks * 512
    return total


def _read(pid: int, name: str) -> str:
    try:
        return Path(f"/proc/{pid}/{name}").read_text()
    except OSError as error:
        raise ProcessLookupError(f"process {pid} is gone") from error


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
