"""Measures the CPU and memory use of this process and its machine with psutil.

A measurement takes well under a millisecond and never blocks. CPU figures cover the time since the
previous measurement, so the first ones are not meaningful.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import psutil

from quorate.core import platform
from quorate.hosts.agents.placement.control_groups import ControlGroups
from quorate.hosts.model.context import Reading

MEGABYTE: Final = 1024 * 1024
_LIMIT: Final = Path("/sys/fs/cgroup/memory.max")
"""A file in the root of the visible control group hierarchy."""
_OWN: Final = Path("/proc/self/cgroup")


class SystemProbe:
    """Takes load measurements of this machine."""

    def __init__(self) -> None:
        self._process = psutil.Process()
        self._groups = ControlGroups(_LIMIT.parent, _OWN)
        self._cores = self._groups.cores(platform.usable_cpus())
        self._process.cpu_percent()
        self._times = _times()

    def __call__(self) -> Reading:
        memory = psutil.virtual_memory()
        allowed_bytes, full = self._groups.memory(memory.total)
        return Reading(
            cpu_machine=self._cpu_machine(),
            cpu_process=_part(self._process.cpu_percent() / 100),
            memory=_part(max(memory.percent / 100, full)),
            memory_mb=allowed_bytes / MEGABYTE,
            process_mb=self._process.memory_info().rss / MEGABYTE,
            cores=self._cores,
        )

    def _cpu_machine(self) -> float:
        """Compute CPU use from own samples. psutil keeps one per process, which may run several
        hosts.
        """
        then, self._times = self._times, _times()
        busy_s, all_s = self._times[0] - then[0], self._times[1] - then[1]
        return _part(busy_s / all_s) if all_s > 0 else 0.0


def _times() -> tuple[float, float]:
    """Return the (busy, total) seconds of all cores since the machine started."""
    times = psutil.cpu_times()
    idle_s = times.idle + getattr(times, "iowait", 0.0)
    busy_s = times.user + times.system + getattr(times, "nice", 0.0) + getattr(times, "steal", 0.0)
    return busy_s, busy_s + idle_s


def _part(value: float) -> float:
    return min(1.0, max(0.0, value))
