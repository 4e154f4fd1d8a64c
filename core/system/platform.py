"""Everything that quorate does differently on Linux, macOS and Windows.

Hosts need Linux or macOS. Clients also run without the POSIX modules, so this module must be
importable everywhere. No other runtime module imports `fcntl`, `resource` or `ctypes`, or checks
`sys.platform`.
"""

import errno
import os
import select
import selectors
import signal
import socket
import struct
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, TextIO
lazy import ctypes

if TYPE_CHECKING or sys.platform != "win32":
    import fcntl
    import resource
    import termios

CAN_HOST: Final[bool] = sys.platform != "win32"
"""Whether a host can run here. Its storage needs POSIX file locks and directory syncs."""
HAS_POSIX_SIGNALS: Final[bool] = sys.platform != "win32"
"""Whether a process can handle SIGTERM, and can signal a process group."""

# --- clocks ---------------------------------------------------------------------------------------

# Leases need a clock that keeps counting while the machine is suspended. On Linux and macOS,
# `time.monotonic()` stops, so a process would trust a lease long after the lease has expired.
if sys.platform == "darwin":
    _clock_id = time.CLOCK_MONOTONIC_RAW
else:
    _clock_id = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", -1))
ELAPSED_CLOCK: Final[int] = _clock_id
"""The ID of the clock that `elapsed_s` reads, or -1 on Windows."""
_NANOSECONDS: Final = 1_000_000_000

elapsed_s: Final[Callable[[], float]] = (
    time.monotonic if sys.platform == "win32" else partial(time.clock_gettime, ELAPSED_CLOCK)
)
"""Returns monotonic time in seconds, including time during which the machine was suspended."""
TCP_NOTSENT_LOWAT = 0x201 if sys.platform == "darwin" else 25
"""Some builds of Python lack this constant."""


def open_interval_timer(interval_s: float) -> int:
    """Open a periodic timer that also counts the time during which the machine is suspended.

    Returns:
        A Linux timerfd, which is readable after each interval, or -1 if there is none.
    """
    if sys.platform != "linux" or not hasattr(os, "timerfd_create"):
        return -1
    try:
        timer = os.timerfd_create(ELAPSED_CLOCK, flags=os.TFD_NONBLOCK | os.TFD_CLOEXEC)
    except OSError:
        return -1
    try:
        os.timerfd_settime(timer, initial=interval_s, interval=interval_s)
    except OSError:
        os.close(timer)
        return -1
    return timer


# --- files ----------------------------------------------------------------------------------------

DSYNC_IS_DURABLE: Final[bool] = sys.platform != "darwin"
"""Whether a write to an `O_DSYNC` file survives a power failure. On macOS the write can still be
in the drive's cache, so a full sync must follow it."""

if sys.platform == "win32":
    _create_flags = os.O_BINARY
else:
    _create_flags = os.O_NOFOLLOW
CREATE_FLAGS: Final[int] = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | _create_flags
"""The flags of `os.open` for a new binary file. On POSIX they refuse a symbolic link."""

_AT_FDCWD: Final = -100
_STATX_INO, _STATX_BTIME = 0x100, 0x800
_STATX_BYTES: Final = 256
_STATX_BTIME_OFFSET: Final = 80


def sync_file(descriptor: int) -> None:
    """Write a file or directory to permanent storage.

    On macOS, `fsync` only hands the data to the drive, so this uses `F_FULLFSYNC`. It falls back to
    `fsync` only on file systems that do not implement `F_FULLFSYNC`.

    Raises:
        OSError: The data may not be durable.
    """
    if sys.platform == "darwin":
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
    os.fsync(descriptor)


def sync_directory(path: Path) -> None:
    """Make the creation, renaming and removal of a directory's entries durable.

    Windows cannot open a directory, so this does nothing there.
    """
    if sys.platform != "win32":
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            sync_file(descriptor)
        finally:
            os.close(descriptor)


def lock_file(descriptor: int) -> None:
    """Take an exclusive lock, which the kernel releases when the file is closed.

    Raises:
        OSError: The file is locked already. This call never waits.
    """
    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def has_data(file: TextIO) -> bool:
    """Return whether a pipe or file has unread data. Always False on Windows."""
    with suppress(OSError):  # Devices such as /dev/null do not support the request.
        if sys.platform != "win32" and select.select([file], [], [], 0)[0]:
            return any(fcntl.ioctl(file, termios.FIONREAD, bytes(4)))
    return False


def reserve_standard_descriptors() -> None:
    """Fill those of the descriptors 0, 1 and 2 that are closed. Children still find them closed.

    A socket would otherwise get such a number, and libuv aborts when it closes one.
    """
    with suppress(OSError):
        while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
            pass
        os.close(descriptor)


def birth_time_ns(path: Path) -> int:
    """Return when a file's inode was created, in nanoseconds, or 0 if that is not recorded."""
    known = getattr(path.stat(), "st_birthtime", None)
    if known is not None:
        return int(known * 1e9)
    if sys.platform != "linux":
        return 0
    statx = getattr(ctypes.CDLL(None, use_errno=True), "statx", None)
    result = ctypes.create_string_buffer(_STATX_BYTES)
    wanted = _STATX_INO | _STATX_BTIME
    if statx is None or statx(_AT_FDCWD, os.fsencode(path), 0, wanted, result) != 0:
        return 0
    (present,) = struct.unpack_from("=I", result.raw)
    seconds, nanoseconds = struct.unpack_from("=qI", result.raw, _STATX_BTIME_OFFSET)
    return seconds * _NANOSECONDS + nanoseconds if present & _STATX_BTIME else 0


# --- processes ------------------------------------------------------------------------------------


def machine_name() -> str:
    """Return the network name of this machine."""
    return socket.gethostname()


def usable_cpus() -> int:
    """Return the number of processors on which this process may run."""
    if sys.platform == "linux":
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def descriptor_limit() -> int | None:
    """Return how many file descriptors this process may open, or None if there is no limit."""
    if sys.platform == "win32":
        return None
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return None if limit == resource.RLIM_INFINITY else limit


def thread_exists(thread_id: int) -> bool:
    """Return whether a thread of this process still runs. Without /proc, none seems to."""
    return os.path.exists(f"/proc/self/task/{thread_id}")


def is_suspended(process_id: int) -> bool:
    """Return whether a signal or a debugger has stopped a process. Only Linux reports that."""
    with suppress(OSError):
        fields = Path(f"/proc/{process_id}/stat").read_bytes().rpartition(b") ")[2]
        return fields.startswith((b"T", b"t"))
    return False


class Process(NamedTuple):
    """One process of this machine."""

    id: int
    parent: int
    group: int
    session: int
    is_busy: bool
    """Whether it runs, or waits for a processor or a disk."""
    has_ended: bool


def processes() -> list[Process]:
    """Return the visible processes. Only Linux reports them."""
    table: list[Process] = []
    for name in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError, ValueError), open(f"/proc/{name}/stat", "rb", buffering=0) as file:
            state, parent, group, session, *rest = file.read().rpartition(b") ")[2].split()
            has_ended = state in b"ZX" and int(rest[13]) <= 1  # Other threads outlive the first.
            ids = int(name), int(parent), int(group), int(session)
            table.append(Process(*ids, is_busy=state in b"RD", has_ended=has_ended))
    return table


def has_children() -> bool:
    """Return whether this process has a child, living or not yet reaped."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36


def _prctl(option: int, value: int) -> bool:
    arguments = map(ctypes.c_ulong, (value, 0, 0, 0))
    return sys.platform == "linux" and ctypes.CDLL(None).prctl(option, *arguments) == 0


def adopt_orphans() -> bool:
    """Become the parent of every descendant whose own parent ends. Only Linux can do that.

    Returns:
        Whether `processes` now shows every descendant below this process.
    """
    with suppress(OSError):  # /proc is missing, or belongs to another PID namespace.
        return os.readlink("/proc/self") == str(os.getpid()) and _prctl(_PR_SET_CHILD_SUBREAPER, 1)
    return False


def die_with_parent() -> None:
    """On Linux, have this process killed when its parent ends."""
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def pending_signals(process_id: int) -> set[int]:
    """Return the signals that wait because a process blocks them. Only Linux reports them."""
    with suppress(OSError, IndexError):
        status = Path(f"/proc/{process_id}/status").read_bytes()
        mask = int(status.partition(b"\nShdPnd:")[2].split()[0], 16)
        return {bit + 1 for bit in range(mask.bit_length()) if mask >> bit & 1}
    return set()


def initial_environment() -> dict[str, str]:
    """Return the environment without the `LC_CTYPE` that Python adds in the C locale.

    Only Linux keeps that original. Elsewhere this is the current environment.
    """
    with suppress(OSError):
        entries = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
        pairs = (entry.partition("=") for entry in entries)
        return {name: value for name, equals, value in pairs if name and equals}
    return dict(os.environ)


def after_fork(callback: Callable[[], object]) -> None:
    """Call `callback` in the child after every fork. Windows has no fork."""
    if sys.platform != "win32":
        os.register_at_fork(after_in_child=callback)


def before_fork(callback: Callable[[], object], then: Callable[[], object] = lambda: None) -> None:
    """In the parent, call `callback` before every fork and `then` after it. Windows has no fork."""
    if sys.platform != "win32":
        os.register_at_fork(before=callback, after_in_parent=then)


def is_shared_by_fork(selector: object) -> bool:
    """Return whether a forked child would share this selector's kernel state with its parent.

    Only epoll is shared. A child does not inherit the kqueue of macOS, and gevent removes epoll.
    """
    return isinstance(selector, getattr(selectors, "EpollSelector", ()))


def unshare_selector(selector: selectors.BaseSelector) -> None:
    """In a forked child, replace a shared epoll with a new one that watches the same files."""
    if sys.platform == "linux" and is_shared_by_fork(selector):
        assert isinstance(selector, selectors.EpollSelector)
        # ValueError: the loop is closed. OSError: no descriptor is left, so the epoll stays shared.
        with suppress(ValueError, OSError), select.epoll() as fresh:
            for key in (selector.get_map() or {}).values():
                wanted = select.EPOLLIN if key.events & selectors.EVENT_READ else 0
                wanted |= select.EPOLLOUT if key.events & selectors.EVENT_WRITE else 0
                with suppress(OSError):  # /dev/null cannot be watched
                    fresh.register(key.fd, wanted)
            os.dup2(fresh.fileno(), selector.fileno(), inheritable=False)
