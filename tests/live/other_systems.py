"""Makes this Linux process look like macOS or Windows to quorate. Call before importing quorate.

The standard library and third-party packages pick their C code by platform, so they are imported
first and keep using Linux. Only quorate's own code sees the imitation.
"""

import ctypes
import os
import select
import signal
import socket
import sys
import time
from importlib import import_module

F_FULLFSYNC = 51
PRELOADED = (
    *("asyncio", "ssl", "uuid", "zoneinfo", "shutil", "tempfile", "ctypes.util", "aiohttp.web"),
    *("cbor2", "msgspec"),
)
syncs: list[tuple[str, str]] = []
"""Each sync on the imitated Mac: how it was done, and the path."""


def _remove(module, *names):
    for name in names:
        if hasattr(module, name):
            delattr(module, name)


def _become(name, *preloaded):
    assert "quorate" not in sys.modules
    _remove(select, "epoll")
    import selectors

    _remove(selectors, "EpollSelector")
    selectors.DefaultSelector = selectors.SelectSelector
    for module in (*PRELOADED, *preloaded):
        import_module(module)
    import_module("asyncio").new_event_loop().close()  # this chooses the loop of Linux for good
    os.process_cpu_count = os.cpu_count
    sys.modules["uvloop"] = None
    _remove(os, "fdatasync", "posix_fallocate", "posix_fadvise", "sched_getaffinity", "O_DIRECT")
    _remove(os, "pipe2", "eventfd", "memfd_create", "timerfd_create", "statx", "pidfd_open")
    _remove(time, "CLOCK_BOOTTIME")
    _remove(socket, "TCP_KEEPIDLE", "TCP_USER_TIMEOUT", "TCP_QUICKACK", "TCP_CORK")
    ctypes.CDLL = lambda *args, **kwargs: object()  # a C library without statx
    sys.platform = name


def _hide_linux_files():
    """Only psutil may still read them. On a Mac it has other sources."""

    def is_hidden(path):
        if not isinstance(path, str | os.PathLike) or not str(path).startswith(("/proc", "/sys")):
            return False
        frame = sys._getframe()
        while frame and not frame.f_globals.get("__name__", "").startswith("psutil"):
            frame = frame.f_back
        return frame is None

    def on_event(event, args):
        if event in ("open", "os.listdir", "os.scandir") and is_hidden(args[0]):
            raise FileNotFoundError(2, "No such file or directory", args[0])

    access = os.access
    os.access = lambda path, *args, **kwargs: not is_hidden(path) and access(path, *args, **kwargs)
    sys.addaudithook(on_event)


def imitate_macos():
    import fcntl

    import lmdb  # tidy-ok: its syncs are recorded

    real_fcntl, real_fsync, real_open = fcntl.fcntl, os.fsync, lmdb.open

    def sync(how, descriptor):
        syncs.append((how, os.readlink(f"/proc/self/fd/{descriptor}")))
        real_fsync(descriptor)

    def control(descriptor, command, *args):
        if command == F_FULLFSYNC:
            return sync("F_FULLFSYNC", descriptor)
        return real_fcntl(descriptor, command, *args)

    class Environment:
        """Records `sync(True)`, which LMDB implements with F_FULLFSYNC on macOS."""

        def __init__(self, path, **options):
            self._env, self._path = real_open(path, **options), path

        def __getattr__(self, name):
            return getattr(self._env, name)

        def sync(self, force):
            syncs.append(("mdb_env_sync" if force else "nothing", self._path))
            self._env.sync(force)

    _become("darwin", "psutil", "prometheus_client", "pysyncobj")
    _hide_linux_files()
    fcntl.F_FULLFSYNC, fcntl.fcntl, lmdb.open = F_FULLFSYNC, control, Environment
    os.fsync = lambda descriptor: sync("fsync", descriptor)


def imitate_windows(*preloaded):
    _become("win32", *preloaded)
    _hide_linux_files()
    for name in ("fcntl", "resource", "pwd", "grp", "termios", "tty", "pty", "syslog", "posix"):
        sys.modules[name] = None
    _remove(os, "fork", "register_at_fork", "uname", "getuid", "geteuid", "getgid", "chown")
    _remove(os, "pread", "pwrite", "statvfs", "sync", "killpg", "setsid", "getloadavg", "sysconf")
    _remove(os, "O_CLOEXEC", "O_DIRECTORY", "O_DSYNC", "O_NOFOLLOW", "O_NONBLOCK")
    _remove(time, "clock_gettime", "clock_gettime_ns", "CLOCK_MONOTONIC", "CLOCK_MONOTONIC_RAW")
    _remove(signal, "SIGKILL", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGSTOP", "SIGCONT")
    _remove(signal, "SIGQUIT", "SIGPIPE", "SIGCHLD", "alarm", "setitimer", "pthread_sigmask")
    _remove(select, "poll")
    _remove(socket, "TCP_NOTSENT_LOWAT", "SO_REUSEPORT")
    os.O_BINARY = 0

    def not_implemented(*_):
        raise NotImplementedError

    import_module("asyncio").SelectorEventLoop.add_signal_handler = not_implemented
