"""Measures this host's load, and exchanges load reports with the other hosts.

Measurements are smoothed and sent to all members about once a second. Each report has an age, and
is stale after `STALE_S`. Missing reports only make placement less even.

    {"type": "agents.load", "cpu": 0..1000, "memory": 0..1000, "lag_ms", "memory_mb", "process_mb",
     "cores"}
"""

import math
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

import psutil

from quorate.core.structures.dicts import totals
from quorate.core.structures.type_guards import is_int
from quorate.core.system import platform
from quorate.core.system.clock import NO_TIMER
from quorate.core.wire.frames import ProtocolError
from quorate.core.wire.limits import Lane
from quorate.hosts.agents.model.context import AgentContext, LoadSample, Probe
from quorate.hosts.agents.placement.host_views import STALE_S, Load

# --------------------------------------------------------------------------------------------------
# Measures this host's load, and exchanges load reports with the other hosts.

TYPE: Final = "agents.load"
TELL_S: Final = 1.0
LAG_CHECK_S: Final = 0.1
SMOOTHING: Final = 0.4
"""The weight of a new measurement. A change is about 80% reflected after three seconds."""
LAG_FADES: Final = 0.9
"""The decay of the event loop lag at each check, which gives a half-life of 0.7 s."""
FIELDS: Final = ("cpu", "memory", "lag_ms", "memory_mb", "process_mb", "cores")


class Report(NamedTuple):
    """The load report of one host."""

    load: Load
    memory_mb: float
    process_mb: float
    cores: int
    at_s: float
    """When it was received, by this host's monotonic clock."""


_NO_REPORT: Final = Report(Load(), 0.0, 0.0, 0, 0.0)


@dataclass(eq=False, repr=False)
class LoadMeter:
    """The load of all hosts. Reports go to all members. `on_notification()` signals any change."""

    context: AgentContext
    probe: Probe
    on_notification: Callable[[], object] = lambda: None

    def __post_init__(self) -> None:
        self._now = self.context.group.clock.monotonic
        self._reports: dict[str, Report] = {}
        self._lag_s = 0.0
        self._sample_timer = NO_TIMER
        self._tell = NO_TIMER
        self._counts = dict.fromkeys(("told", "not_told", "heard"), 0)

    # --- lifecycle --------------------------------------------------------------------------------

    def start(self) -> None:
        """Start measuring and reporting."""
        if self._tell is NO_TIMER:
            self._measure(1.0)
            self._plan_check()
            self._tell = self.context.group.scheduler.call_later(0.0, self._on_tell)

    def stop(self) -> None:
        self._sample_timer.cancel()
        self._tell.cancel()
        self._sample_timer = self._tell = NO_TIMER

    # --- measuring --------------------------------------------------------------------------------

    def _plan_check(self) -> None:
        due = self._now() + LAG_CHECK_S

        def on_check() -> None:
            late_s = max(0.0, self._now() - due)
            self._lag_s = max(late_s, self._lag_s * LAG_FADES)
            self._plan_check()

        self._sample_timer = self.context.group.scheduler.call_later(LAG_CHECK_S, on_check)

    def _measure(self, part: float) -> None:
        reading: LoadSample = self.probe()
        former = self._reports.get(self.context.host_id)
        cpu = max(reading.cpu_machine, reading.cpu_process)
        memory = reading.memory
        if former is not None:
            cpu = former.load.cpu + part * (cpu - former.load.cpu)
            memory = former.load.memory + part * (memory - former.load.memory)
        self._reports[self.context.host_id] = Report(
            Load(cpu, memory, self._lag_s),
            reading.memory_mb,
            reading.process_mb,
            reading.cores,
            self._now(),
        )

    # --- reporting --------------------------------------------------------------------------------

    def _on_tell(self) -> None:
        self._tell = self.context.group.scheduler.call_later(TELL_S, self._on_tell)
        self._measure(SMOOTHING)
        message = self.message()
        members = self.context.members()
        for peer in members:
            if peer != self.context.host_id:
                was_sent = self.context.send(peer, message, Lane.NORMAL)
                self._counts["told" if was_sent else "not_told"] += 1
        for gone in set(self._reports) - set(members) - {self.context.host_id}:
            del self._reports[gone]
        self.on_notification()

    def message(self) -> dict[str, Any]:
        """Return this host's report as a message."""
        own = self._reports[self.context.host_id]
        return {
            "type": TYPE,
            "cpu": round(own.load.cpu * 1000),
            "memory": round(own.load.memory * 1000),
            "lag_ms": round(own.load.lag_s * 1000),
            "memory_mb": round(own.memory_mb),
            "process_mb": round(own.process_mb),
            "cores": own.cores,
        }

    def on_message(self, peer: str, message: dict[str, Any]) -> None:
        """Store another host's report. Raises `ProtocolError` if it is malformed."""
        values = [message.get(name) for name in FIELDS]
        if not all(is_int(value, 0, (1 << 53) - 1) for value in values):
            raise ProtocolError(
                f"{TYPE} of {peer!r}: {', '.join(FIELDS)} must be non-negative integers"
            )
        if peer not in self.context.members():
            return
        cpu, memory, lag_ms, memory_mb, process_mb, cores = cast("list[int]", values)
        load = Load(min(1.0, cpu / 1000), min(1.0, memory / 1000), lag_ms / 1000)
        self._reports[peer] = Report(load, memory_mb, process_mb, cores, self._now())
        self._counts["heard"] += 1
        self.on_notification()

    # --- queries ----------------------------------------------------------------------------------

    def report(self, host: str) -> Report | None:
        """Return a host's last report with its age, or None if it has sent none."""
        found = self._reports.get(host)
        if found is None:
            return None
        age_s = max(0.0, self._now() - found.at_s)
        return found._replace(load=found.load._replace(age_s=age_s))

    def load(self, host: str) -> Load | None:
        """Return a host's load, or None if it is unknown."""
        found = self.report(host)
        return None if found is None else found.load

    def capacity(self, host: str) -> dict[str, float]:
        """The memory and cores of the host's machine, as far as known."""
        found = self._reports.get(host)
        if found is None or not found.memory_mb:
            return {}
        return {"memory_mb": float(math.floor(found.memory_mb)), "cpu": float(found.cores)}

    def statistics(self) -> dict[str, Any]:
        own = self._reports.get(self.context.host_id, _NO_REPORT)
        now = self._now()
        return {
            "cpu_ratio": round(own.load.cpu, 3),
            "memory_ratio": round(own.load.memory, 3),
            "lag_s": round(self._lag_s, 4),
            "process_mb": round(own.process_mb, 1),
            "hosts_known": sum(now - report.at_s < STALE_S for report in self._reports.values()),
            **totals(self._counts),
        }


# --------------------------------------------------------------------------------------------------
# Reads the CPU and memory limits that Linux control groups (v1 or v2) put on this process.
#
# The tightest limit of the process's own group and its ancestors applies. An unreadable limit is
# ignored.

MEMORY_FILES: Final = {
    "": ("memory.max", "memory.current", ""),
    "memory": ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
}
"""Controller (empty in v2) -> (limit file, usage file, prefix of the rows in `memory.stat`)."""
CPU_FILES: Final = {"": ("cpu.max",), "cpu": ("cpu.cfs_quota_us", "cpu.cfs_period_us")}


class ControlGroups:
    """The limits of this process. `root` is the mount point, and the file `own` lists its
    groups.
    """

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
            for folder in self._folders_with(controller, bound)
        ]

    def _folders_with(self, controller: str, file: str) -> Iterator[Path]:
        own = Path(self._paths.get(controller, ""))
        for path in (own, *own.parents):
            with suppress(OSError):
                if (self._root / controller / path / file).exists():
                    yield self._root / controller / path

    def cores(self, there: int) -> int:
        """Return how many of the `there` cores the process may use, rounded up."""
        for controller, files in CPU_FILES.items():
            for folder in self._folders_with(controller, files[0]):
                with suppress(OSError, ValueError):
                    text = " ".join((folder / file).read_text() for file in files)
                    quota, period = map(int, text.split())
                    if quota > 0 and period > 0:
                        there = min(there, math.ceil(quota / period))
        return there

    def memory(self, there_bytes: int) -> tuple[int, float]:
        """Return (the bytes allowed, the usage ratio of the fullest group).

        The page cache does not count, because the kernel can reclaim it.
        """
        allowed_bytes = there_bytes
        full = 0.0
        for bound, use, prefix in self._memory:
            with suppress(OSError, ValueError):
                if 0 < (bound_bytes := _number_in(bound)) < there_bytes:
                    allowed_bytes = min(allowed_bytes, bound_bytes)
                    used_bytes = _number_in(use) - _cache_bytes(use.parent, prefix)
                    full = max(full, used_bytes / bound_bytes)
        return allowed_bytes, full


def _number_in(path: Path) -> int:
    """Read a number without a file object, which takes three system calls instead of nine."""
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


# --------------------------------------------------------------------------------------------------
# Measures the CPU and memory use of this process and its machine with psutil.
#
# A measurement takes well under a millisecond and never blocks. CPU figures cover the time since
# the previous measurement, so the first ones are not meaningful.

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

    def __call__(self) -> LoadSample:
        memory = psutil.virtual_memory()
        allowed_bytes, full = self._groups.memory(memory.total)
        return LoadSample(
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
        then = self._times
        self._times = _times()
        busy_s = self._times[0] - then[0]
        all_s = self._times[1] - then[1]
        return _part(busy_s / all_s) if all_s > 0 else 0.0


def _times() -> tuple[float, float]:
    """Return the (busy, total) seconds of all cores since the machine started."""
    times = psutil.cpu_times()
    idle_s = times.idle + getattr(times, "iowait", 0.0)
    busy_s = times.user + times.system + getattr(times, "nice", 0.0) + getattr(times, "steal", 0.0)
    return busy_s, busy_s + idle_s


def _part(value: float) -> float:
    return min(1.0, max(0.0, value))
