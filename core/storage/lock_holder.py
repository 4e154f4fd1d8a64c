"""Identifies the process that holds a folder's lock, for the error message.

A forked process inherits the lock and keeps it after its parent dies. The open files of other users
and containers are hidden, so the message claims only what is visible.
"""

import os
from pathlib import Path

PROCESSES = Path("/proc")


def describe(lock: Path, written: str) -> str:
    """Describe the lock's holder and what to do. `written` is the PID in the lock file."""
    keepers = _processes_with(lock)
    holder = int(written) if written.isdecimal() else 0
    if holder == os.getpid():
        return "in use by this process: stop that host first"
    if holder and (holder in keepers or (_is_there(holder) and not _can_check(holder))):
        return f"in use by process {holder}: stop that host first"
    others = " and ".join(f"{number} ({_name(number)})" for number in keepers)
    if not holder:
        return f"in use by process {others or 'unknown'}: stop that host first"
    if others:
        return (
            f"still locked: process {holder}, which used it, is dead, but a process that it "
            f"started still holds the lock: stop process {others} first"
        )
    return (
        f"locked by process {holder}, which is not visible here. It runs in another container, or "
        "it is dead and a process that it started as another user holds the lock: stop that "
        "process first"
    )


def _processes_with(path: Path) -> list[int]:
    """The processes that have the file open, as far as this account may see."""
    try:
        wanted = path.stat()
        numbers = sorted(int(name) for name in os.listdir(PROCESSES) if name.isdecimal())
    except OSError:
        return []
    return [number for number in numbers if _has_open(number, wanted)]


def _has_open(number: int, wanted: os.stat_result) -> bool:
    folder = PROCESSES / str(number) / "fd"
    try:
        names = os.listdir(folder)
    except OSError:
        return False
    for name in names:
        try:
            found = os.stat(folder / name)
        except OSError:
            continue
        if os.path.samestat(found, wanted):
            return True
    return False


def _can_check(number: int) -> bool:
    return os.access(PROCESSES / str(number) / "fd", os.R_OK)


def _is_there(number: int) -> bool:
    try:
        os.kill(number, 0)
    except ProcessLookupError:
        return False
    except OSError:
        return True
    return True


def _name(number: int) -> str:
    try:
        return (PROCESSES / str(number) / "comm").read_text().strip()
    except OSError:
        return "already exited"
