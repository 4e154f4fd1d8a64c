"""Records the hardware, the software, and the baseline speed of the disk and of LMDB.

This shows whether two results come from comparable machines. An unavailable value is None.
"""

import os
import platform
import shutil
import sysconfig
import time
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

import lmdb
import psutil

from quorate.core.structures.histogram import percentile

LIBRARIES = (
    "pysyncobj",
    "lmdb",
    "cbor2",
    "uvloop",
    "aiohttp",
    "cryptography",
    "psutil",
)
SYNCS_MAX = 400
COMMITS_MAX = 400
PROBE_S = 1.0
BLOCK_BYTES = 4096
MEMORY_FILESYSTEMS = ("tmpfs", "ramfs")


def record(folder: Path, probe_s: float = PROBE_S) -> dict[str, Any]:
    """Describe this machine, probing the disk in `folder`. This takes about a second."""
    return {
        "cpu": _cpu(),
        "cores": os.cpu_count(),
        "memory_bytes": psutil.virtual_memory().total,
        "kernel": platform.release(),
        "system": _system(),
        "python": _python(),
        "libraries": {name: library_version(name) for name in LIBRARIES},
        "filesystem": filesystem(folder),
        "load_average": os.getloadavg()[0],
        "disk": disk(folder, probe_s),
        "lmdb": lmdb_alone(folder, probe_s),
    }


def disk(folder: Path, seconds: float = PROBE_S) -> dict[str, Any]:
    """Measure the disk's sync time: overwrite 4 KiB in place, then call fdatasync."""
    path = folder / "sync.probe"
    block = os.urandom(BLOCK_BYTES)
    file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        os.pwrite(file, block * 16, 0)
        os.fsync(file)
        times: list[int] = []
        until = time.perf_counter() + seconds
        while (n := len(times)) < SYNCS_MAX and time.perf_counter() < until:
            began = time.perf_counter_ns()
            os.pwrite(file, block, n % 16 * BLOCK_BYTES)
            os.fdatasync(file)
            times.append(time.perf_counter_ns() - began)
    finally:
        os.close(file)
        path.unlink()
    return _percentiles(times, "fdatasync_4k")


def lmdb_alone(folder: Path, seconds: float = PROBE_S) -> dict[str, Any]:
    """Measure plain py-lmdb, with one 100-byte value per synced commit."""
    path = folder / "lmdb.probe"
    path.mkdir()
    environment: Any = lmdb.open(str(path), map_size=64 * 1024 * 1024)
    value = os.urandom(100)
    times: list[int] = []
    until = time.perf_counter() + seconds
    while (n := len(times)) < COMMITS_MAX and time.perf_counter() < until:
        began = time.perf_counter_ns()
        with environment.begin(write=True) as transaction:
            transaction.put(b"%06d" % n, value)
        times.append(time.perf_counter_ns() - began)
    environment.close()
    shutil.rmtree(path)
    return {**_percentiles(times, "commit"), "commits_per_s": len(times) / (sum(times) / 1e9)}


def filesystem(folder: Path) -> str | None:
    """The type of the file system a folder is on."""
    kinds = {Path(disk.mountpoint): disk.fstype for disk in psutil.disk_partitions(all=True)}
    folder = folder.resolve()
    return next((kinds[path] for path in (folder, *folder.parents) if path in kinds), None)


def _percentiles(times_ns: list[int], name: str) -> dict[str, Any]:
    return {f"{name}_p{p}_us": percentile(times_ns, p) / 1000 for p in (50, 99)}


def _python() -> str:
    """Describe this Python, including whether it reports an optimized build."""
    optimized = "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
    build = " (--enable-optimizations)" if optimized else ""
    return f"{platform.python_implementation()} {platform.python_version()}{build}"


def _cpu() -> str | None:
    with suppress(OSError):
        for line in Path("/proc/cpuinfo").read_text().splitlines():
            if line.startswith("model name"):
                return line.partition(":")[2].strip()
    return platform.processor() or None


def _system() -> str | None:
    """The distribution's own name."""
    with suppress(OSError):
        return platform.freedesktop_os_release().get("PRETTY_NAME")
    return None


def library_version(name: str) -> str | None:
    """The version of an installed distribution; None if it is not here."""
    try:
        return version(name)
    except PackageNotFoundError:
        return None
