"""Runs a host's heartbeat thread in a child process, where the host's GIL cannot stop it.

Other hosts cannot tell a call that holds the GIL from a network partition. TCP acknowledgements are
no evidence, because a proxy sends them too. The child's authenticated heartbeats travel the whole
way, so they stop in a partition. The invariants of `heartbeat_thread.py` apply.

The host's event loop sends the child a pulse at regular intervals. The child sends heartbeats
while a pulse is overdue, unless the host is suspended, and exits as soon as the host has ended.
"""

import json
import logging
import math
import os
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.core.system import forks, platform
from quorate.hosts.node.stalls.heartbeat_thread import BEAT_S, Heartbeat, HeartbeatThread

PULSE_S: Final = 0.1
RESTART_MIN_S: Final = 1.0
RESTART_MAX_S: Final = 60.0
"""The time between two starts doubles up to this, because a child may fail at every start."""
READ_BYTES: Final = 1 << 16
_PROGRAM: Final = f"import sys; sys.path[:0] = sys.argv[2:]; import {__name__} as m; m.main()"
_PACKAGE_PARENT: Final = str(Path(__file__).parents[4])

log = logging.getLogger("quorate")


class HeartbeatProcess:
    """The host's side of the child process. While there is no child, `is_ready` is false."""

    def __init__(self) -> None:
        self._start_at = -math.inf
        self._backoff_s = RESTART_MIN_S
        self._socket: socket.socket | None = None
        self._child: subprocess.Popen[bytes] | None = None

    def is_start_due(self) -> bool:
        """Return whether no child runs, and the backoff since the last start has passed."""
        if self._child is not None and (code := self._child.poll()) is not None:
            self._give_up(f"the heartbeat process ended with code {code}")
        return self._child is None and time.monotonic() >= self._start_at

    def start(self, standstill_max_s: float) -> None:
        """Start the child, without waiting for it."""
        self._start_at = time.monotonic() + self._backoff_s
        self._backoff_s = min(2 * self._backoff_s, RESTART_MAX_S)
        # In a frozen or embedded interpreter, `sys.executable` would start the application again.
        if not Path(sys.executable or "").name.lower().startswith("python"):
            self._start_at = math.inf
            return self._give_up(f"{sys.executable!r} is not a Python interpreter")
        command = [sys.executable, "-I", "-S", "-c", _PROGRAM, str(standstill_max_s)]
        try:
            self._socket, theirs = socket.socketpair()
            with theirs:
                self._socket.setblocking(False)
                forks.keep_from_children(self._socket)
                self._child = subprocess.Popen(
                    [*command, _PACKAGE_PARENT, *map(str, sys.path)],
                    stdin=theirs.fileno(),
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                    start_new_session=True,  # Ctrl-C is for the application
                )
        except OSError as error:
            self._give_up(error)

    def pulse(self, heartbeat: Heartbeat) -> None:
        """Tell the child that the event loop runs, and what to send if it stalls."""
        if self._socket is not None:
            try:
                self._socket.sendall(json.dumps([time.monotonic(), heartbeat]).encode() + b"\n")
            except OSError as error:
                self._give_up(error)

    def is_ready(self) -> bool:
        """Return whether the child has started and covers stalls. Safe to call from any thread."""
        with suppress(OSError):
            return (own := self._socket) is not None and bool(own.recv(1, socket.MSG_PEEK))
        return False

    def _give_up(self, why: object) -> None:
        log.info("no heartbeats can be sent while a call holds the GIL: %s", why)
        self.close()

    def close(self) -> None:
        """End the child. Safe to call twice."""
        own, self._socket = self._socket, None
        if own is not None:
            own.close()
        if self._child is not None:
            self._child.kill()
            self._child.wait()
            self._child = None


def main() -> None:
    """Run the child, whose standard input is a socket to the host."""
    host, parent, unread = socket.socket(fileno=0), os.getppid(), b""
    pulsed_at = float("inf")
    thread = HeartbeatThread(lambda: heartbeat, float(sys.argv[1]))
    host.sendall(b"ready")
    host.settimeout(BEAT_S)
    while True:
        try:
            if not (received := host.recv(READ_BYTES)):
                return
        except TimeoutError:
            if not platform.is_suspended(parent):
                thread.on_standing(time.monotonic() - pulsed_at - PULSE_S)
        else:
            *lines, unread = (unread + received).split(b"\n")
            if lines:
                pulsed_at, fields = json.loads(lines[-1])
                heartbeat = Heartbeat(*fields)
