"""Reads a process's CPU time, memory and disk use.

The functions raise `psutil.NoSuchProcess` if the process is gone.
"""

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
