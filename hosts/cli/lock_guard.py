"""The guard of `quorate lock`: a process that runs the command, and ends it when the lock ends.

The guard knows until when the lease is valid, so it needs no help from a `quorate` that is killed
or stopped. It leaves the caller's process group and blocks signals, so that it outlives both.

On Linux the command stays in the caller's process group, and shares the terminal as any command
does. Elsewhere it leads a group of its own, which gets the terminal when it asks for it.

The guard and `quorate` exchange JSON lists, one on each line:

    to the guard    ["run", argv, environment, blocked signals, grace in seconds]
                    ["valid", the time on `platform.elapsed_s` at which the lock is lost]
                    ["lost"]
                    ["signal", its number, whether the caller's process group has had it]
                    ["dismiss"], which spares the descendants that have their own session
    from the guard  ["started", the command's process ID]
                    ["ended", its exit status or negated signal, whether the lock was lost]
"""

import errno
import json
import os
import select
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NoReturn
lazy import shutil

from quorate.core.system import platform
from quorate.hosts.cli.process_tree import POLL_S, ProcessTree
lazy from quorate.hosts.operations.formatting.escaping import echo, line

TO_DESCENDANTS: Final = ("SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT")
"""Requests to end, which a shell would not pass on to its children."""
SLEEP_MAX_S: Final = 0.25
"""A timeout does not count the time during which the machine is suspended."""
DETACH_WAIT_S: Final = 0.25
"""How long a busy descendant gets to start its session, as after `setsid daemon &`."""


def main() -> None:
    """Guard one command. The argument is the descriptor of a socket, and signals are blocked."""
    platform.reserve_standard_descriptors()
    with suppress(ConnectionError):  # `quorate` has closed the socket, or died.
        Guard(int(sys.argv[1])).run()


def encode(*message: object) -> bytes:
    """Return the line for a message."""
    return json.dumps(message).encode() + b"\n"


class Guard:
    """The parent of the command, and of its orphans."""

    def __init__(self, channel: int) -> None:
        os.set_inheritable(channel, False)
        self._channel = channel
        self._unread = b""
        self._job: list[Any] = []
        self._signals: list[list[Any]] = []
        self._valid_until: float | None = None
        self._status: int | None = None
        self._is_dismissed = False
        self._tree = ProcessTree()
        self._group = os.getpgrp()
        self._session = os.getsid(0)
        self._terminal: int | None = None
        """Open once the command's group has been given the terminal."""
        self._woken, self._wake = os.pipe()
        self._poll = select.poll()
        for descriptor in (channel, self._woken):
            self._poll.register(descriptor, select.POLLIN)

    def run(self) -> None:
        """Run the command, and report its status once nothing of it is left."""
        while self._valid_until is None:
            self._receive(SLEEP_MAX_S)
        argv, environment, blocked, grace_s = self._job
        try:
            self._start(argv, environment, blocked)
            self._serve_until(lambda: self._status is not None)
            if self._status is None:
                self._terminate(grace_s)
            else:
                self._kill_leftovers()
                self._return_terminal()
                os.write(self._channel, encode("ended", self._status, False))
                # What has killed the command may have killed `quorate` too.
                self._serve_until(lambda: self._is_dismissed)
        finally:
            if not self._is_dismissed:
                self._kill_all()
        if not self._is_dismissed:
            os.write(self._channel, encode("ended", self._status, True))
        while not self._is_dismissed:  # A write to a closed socket would hide that report.
            self._receive(SLEEP_MAX_S)

    def _serve_until(self, is_done: Callable[[], bool]) -> None:
        """Handle messages and children until `is_done`, or until the lock is lost."""
        while not is_done() and (left_s := self._left_s()) > 0:
            while self._signals and self._status is None:
                self._forward(*self._signals.pop(0))
            self._receive(min(left_s, SLEEP_MAX_S))
            self._reap()

    def _left_s(self) -> float:
        return (self._valid_until or 0.0) - platform.elapsed_s()

    def _receive(self, timeout_s: float) -> None:
        """Wait for messages or a child. Raises `ConnectionError` if `quorate` has died."""
        ready = dict(self._poll.poll(1000 * timeout_s))
        if self._woken in ready:
            os.read(self._woken, 1 << 16)
        if self._channel in ready:
            if not (data := os.read(self._channel, 1 << 16)):
                raise ConnectionResetError
            *lines, self._unread = (self._unread + data).split(b"\n")
            for kind, *values in map(json.loads, lines):
                if kind == "run":
                    self._job = values
                elif kind == "valid":
                    self._valid_until = values[0]
                elif kind == "lost":  # A late report must not extend the grace.
                    self._valid_until = min(self._valid_until or 0.0, platform.elapsed_s())
                elif kind == "dismiss":
                    self._is_dismissed = True
                else:
                    self._signals.append(values)

    def _start(self, argv: list[str], environment: dict[str, str], blocked: list[int]) -> None:
        """Fork the command, and let it begin once no signal to the caller's group can hit us."""
        on_child = signal.signal(signal.SIGCHLD, lambda number, frame: None)
        gate, opener = os.pipe()
        if (command := os.fork()) == 0:
            try:
                os.close(opener)
                platform.die_with_parent()
                signal.signal(signal.SIGCHLD, on_child)
                if os.read(gate, 1):
                    _execute(argv, environment, blocked)
            finally:
                os._exit(126)
        self._tree.command = command
        if self._tree.is_complete:
            os.setsid()  # A parent in the same session would change the rules of job control.
        else:
            os.setpgid(command, command)
            os.setpgid(0, 0)
        for number in signal.sigpending():  # The caller's group got them before the fork.
            os.kill(command, number)
        os.set_blocking(self._wake, False)
        signal.set_wakeup_fd(self._wake, warn_on_full_buffer=False)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
        os.write(self._channel, encode("started", command))
        self._receive(0)
        if self._left_s() > 0:
            os.write(opener, b".")

    def _forward(self, number: int, group_has_it: bool) -> None:
        """Send a signal to each process that should get it and has not had it."""
        is_for_all = signal.Signals(number).name in TO_DESCENDANTS

        def needs_it(process: platform.Process) -> bool:
            if group_has_it and process.group == self._group:
                return False
            is_command = process.id == self._tree.command
            return is_command or (is_for_all and self._is_attached(process))

        if is_for_all or self._tree.is_complete:
            self._tree.send(number, needs_it)
        else:
            with suppress(PermissionError):
                os.kill(self._tree.command, number)

    def _reap(self) -> None:
        options = os.WNOHANG if self._tree.is_complete else os.WNOHANG | os.WUNTRACED
        with suppress(ChildProcessError):
            while (child := os.waitpid(-1, options))[0]:
                if os.WIFSTOPPED(child[1]):
                    self._lend_terminal(os.WSTOPSIG(child[1]))
                elif child[0] == self._tree.command:
                    self._status = os.waitstatus_to_exitcode(child[1])

    def _terminate(self, grace_s: float) -> None:
        """Send SIGTERM, and give the processes `grace_s` to end."""
        until = (self._valid_until or 0.0) + grace_s
        self._tree.send(signal.SIGTERM)
        while platform.elapsed_s() < until and self._tree.send(0):
            time.sleep(POLL_S)  # tidy-ok: real processes
            self._reap()

    def _kill_all(self) -> None:
        self._tree.kill()
        if self._status is None and self._tree.command:
            with suppress(PermissionError, ProcessLookupError):  # It may have left its group.
                os.kill(self._tree.command, signal.SIGKILL)
            self._status = os.waitstatus_to_exitcode(os.waitpid(self._tree.command, 0)[1])
        self._reap()
        while self._tree.is_complete and platform.has_children():  # Unlike a scan, this is exact.
            time.sleep(POLL_S)  # tidy-ok: real processes
            self._tree.kill()
            self._reap()
        self._return_terminal()

    def _kill_leftovers(self) -> None:
        """Kill what the command has left, except the processes of other sessions."""
        until = platform.elapsed_s() + min(DETACH_WAIT_S, self._left_s())
        while platform.elapsed_s() < until and self._tree.is_complete:
            if not self._tree.send(0, lambda it: it.is_busy and self._is_attached(it)):
                break
            time.sleep(POLL_S)  # tidy-ok: real processes
        self._tree.kill(self._is_attached)

    def _is_attached(self, process: platform.Process) -> bool:
        """Return whether a process is in the caller's session, or in one that the command leads."""
        return process.session in (self._session, self._tree.command)

    def _lend_terminal(self, stopped_by: int) -> None:
        """Continue the command's own group after job control has stopped it."""
        with suppress(OSError):  # There is no terminal.
            if stopped_by in (signal.SIGTTIN, signal.SIGTTOU):
                self._terminal = self._terminal or os.open("/dev/tty", os.O_RDWR)
                if os.tcgetpgrp(self._terminal) == self._group:
                    os.tcsetpgrp(self._terminal, self._tree.command)
                else:  # The caller is in the background, so the command has to ask again.
                    time.sleep(max(0, min(SLEEP_MAX_S, self._left_s())))  # tidy-ok: real processes
            if stopped_by != signal.SIGSTOP:
                self._tree.send(signal.SIGCONT)

    def _return_terminal(self) -> None:
        with suppress(OSError):  # The terminal has hung up.
            if self._terminal and os.tcgetpgrp(self._terminal) == self._tree.command:
                os.tcsetpgrp(self._terminal, self._group)
                if self._status == -signal.SIGINT:  # Ctrl-C has missed the caller.
                    os.killpg(self._group, signal.SIGINT)


def _execute(argv: list[str], environment: dict[str, str], blocked: list[int]) -> NoReturn:
    """Replace this process with the command, as `execvp` of the C library does."""
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them.
        signal.signal(number, signal.SIG_DFL)
    if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    try:
        try:
            if not argv[0]:  # as from an unset variable
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
            os.execvpe(argv[0], argv, environment)
        except OSError as error:
            if error.errno != errno.ENOEXEC:
                raise
            script = shutil.which(argv[0]) or argv[0]  # It has no `#!` line.
            os.execve("/bin/sh", ["/bin/sh", script, *argv[1:]], environment)
    except OSError as error:
        with suppress(OSError):
            echo(line(f"quorate: cannot run {argv[0]!r}: {error.strerror}"), error=True)
        os._exit(127 if isinstance(error, FileNotFoundError) else 126)
