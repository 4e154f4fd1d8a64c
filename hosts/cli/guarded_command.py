"""Starts the guard of a locked command, and tells it about the lease and about signals."""

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from quorate.core.coordination.lease_validity import margin_s
from quorate.core.coordination.leases import Lease
from quorate.core.system import platform
from quorate.core.system.tasks import cancel_and_wait, start_task
from quorate.hosts.cli import lock_guard
from quorate.hosts.cli.lock_guard import encode
from quorate.hosts.cli.process_tree import POLL_S, ProcessTree

GUARD: Final = "import importlib, os; importlib.import_module(os.environ['GUARD']).main()"
"""Names neither quorate nor the command, so that killing those by name spares the guard."""
REPORTS_PER_TTL: Final = 20


class GuardedCommand:
    """One run of a command, which ends before its lease can expire."""

    def __init__(self) -> None:
        self.is_lost = False
        """Whether the guard has ended the command because of the lease."""
        self.was_interrupted = False
        """Whether the caller's whole process group got SIGINT, as from Ctrl-C."""
        self._witness = GroupWitness()
        self._writer: asyncio.StreamWriter | None = None
        self._early: list[tuple[object, ...]] = []
        """The messages from before the guard's start."""

    def forward(self, number: int) -> None:
        """Pass on a signal that this process has received."""
        group_has_it = self._witness.take(number)
        self.was_interrupted |= group_has_it and number == signal.SIGINT
        self._send("signal", number, group_has_it)

    def _send(self, *message: object) -> None:
        if self._writer is None:
            self._early.append(message)
        elif not self._writer.is_closing():
            self._writer.write(encode(*message))

    async def run(
        self, argv: Sequence[str], variables: Mapping[str, str], lease: Lease
    ) -> int | None:
        """Run the command with further environment variables, until all its processes have ended.

        Returns:
            The command's exit status, or the negated number of the signal that ended it. None if
            the guard has died.
        """
        tree = ProcessTree()  # If the guard is killed, its orphans come here.
        ours, theirs = socket.socketpair()
        reader, writer = await asyncio.open_unix_connection(sock=ours)
        with theirs:
            theirs.set_inheritable(True)
            path = os.pathsep.join([_package_root(), *sys.path])
            guard = _start_deaf(
                [sys.executable, "-P", "-S", "-c", GUARD, str(theirs.fileno())],
                env={**os.environ, "GUARD": lock_guard.__name__, "PYTHONPATH": path},
                close_fds=False,  # The caller's descriptors, as of `<(...)`, stay open.
            )
        if tree.is_complete:
            self._witness.start()
        environment = {**platform.initial_environment(), **variables}
        blocked = list(signal.pthread_sigmask(signal.SIG_BLOCK, []))
        self._writer = writer
        for message in [("run", argv, environment, blocked, margin_s(lease.ttl) / 2), *self._early]:
            self._send(*message)

        def on_lost(why: str) -> None:
            self._send("lost")
            guard.send_signal(signal.SIGCONT)

        lease.when_lost(on_lost)
        reporting = start_task(asyncio.get_running_loop(), self._report_renewals(lease))
        status = None
        try:
            with suppress(ConnectionError):
                async for kind, *values in (json.loads(text) async for text in reader):
                    if kind == "started":
                        tree.command = values[0]
                    else:
                        status, self.is_lost = values
                        if not lease.lost:
                            self._send("dismiss")
                        break
        finally:
            lease.no_longer(on_lost)
            writer.close()
            if status is None:
                tree.kill()
            await cancel_and_wait([reporting])
        await asyncio.to_thread(guard.wait)
        return status

    async def _report_renewals(self, lease: Lease) -> None:
        while True:
            now = platform.elapsed_s()  # Read first, so that a pause can only shorten the time.
            if not (left_s := lease.remaining):
                self._send("lost")
                return
            self._send("valid", now + left_s)
            await asyncio.sleep(max(POLL_S, min(lease.ttl / REPORTS_PER_TTL, left_s / 2)))

    def close(self) -> None:
        """Stop the helper process that remains after `run`."""
        self._witness.stop()


class GroupWitness:
    """Tells a signal to this process from one to its group, which the command has had already.

    Nothing in a signal says so. An idle member of the group blocks all signals, so that those to
    the group stay pending in it. Without that member, the command can get a signal twice.
    """

    def __init__(self) -> None:
        self._member: subprocess.Popen[bytes] | None = None
        self._seen: set[int] = set()

    def start(self) -> None:
        """Start a member that has no pending signals, in place of the current one."""
        member = None
        with suppress(OSError):  # `cat` ends with this process, and costs less than Python.
            quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
            member = _start_deaf(["cat"], stdin=subprocess.PIPE, **quiet)
        self.stop()
        self._member = member

    def take(self, number: int) -> bool:
        """Return whether the group has had this signal since the last call for it."""
        if self._member is not None and number in platform.pending_signals(self._member.pid):
            self.start()
        was_seen = number in self._seen
        self._seen.discard(number)
        return was_seen

    def stop(self) -> None:
        """End the current member, and remember its signals."""
        if self._member is not None:
            with self._member as member:
                self._seen |= platform.pending_signals(member.pid)
                member.kill()
            self._member = None


def _start_deaf(argv: list[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a process in which every signal is blocked from the first instruction."""
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        return subprocess.Popen[bytes](argv, **options)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)


def _package_root() -> str:
    """Return the folder that holds `quorate`, which an editable install may keep off `sys.path`."""
    return os.path.dirname(sys.modules["quorate"].__path__[0])
