"""Allocates loopback ports for hosts that are killed and restarted on one machine.

The ports are below the kernel's ephemeral range, so no outbound connection or "any port" server
takes one while its host is down. Each process allocates from blocks that it has claimed, so
processes do not collide. It claims a block by keeping the block's first port bound.
"""

import os
import socket
import threading
from collections import deque
from contextlib import suppress

from quorate.core.errors import ConfigError

PORT_FIRST, PORT_LAST = 15_000, 31_999
LOOPBACK = "127.0.0.1"
BLOCK = 100
BLOCKS = (PORT_LAST - PORT_FIRST + 1) // BLOCK
# A long-running process releases its oldest block for a new one.
CLAIMS_MAX = 20


class _Ports:
    """This process's claimed blocks, and their unallocated ports."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self._claims: deque[socket.socket] = deque()
        self._left: deque[int] = deque()
        self._next_block = self.process * 61

    def take(self) -> int | None:
        """Return a free port that has not been allocated before, or None."""
        for _ in range(BLOCKS * BLOCK):
            if not self._left and not self._claim():
                return None
            port = self._left.popleft()
            if (probe := _bound(port)) is not None:
                probe.close()
                return port
        return None

    def _claim(self) -> bool:
        for _ in range(BLOCKS):
            first = PORT_FIRST + self._next_block % BLOCKS * BLOCK
            self._next_block += 1
            if (claim := _bound(first)) is not None:
                self._claims.append(claim)
                self._left.extend(range(first + 1, first + BLOCK))
                if len(self._claims) > CLAIMS_MAX:
                    self._claims.popleft().close()
                return True
        return False


def free_ports(count: int) -> list[int]:
    """Allocate `count` free ports on 127.0.0.1. Raises `ConfigError` if there are too few."""
    global _ports
    found: dict[int, None] = {}
    with _lock:
        if _ports.process != os.getpid():  # a forked child must not reuse its parent's blocks
            _ports = _Ports()
        while len(found) < count:
            port = _ports.take()
            if port is None or port in found:
                raise ConfigError(
                    f"cannot find {count} free ports between {PORT_FIRST} and {PORT_LAST}"
                )
            found[port] = None
    return list(found)


def free_addresses(count: int) -> list[str]:
    """Like `free_ports`, but return `127.0.0.1:port` addresses."""
    return [f"{LOOPBACK}:{port}" for port in free_ports(count)]


def _bound(port: int) -> socket.socket | None:
    one = socket.socket()
    with suppress(OSError):
        one.bind((LOOPBACK, port))
        return one
    one.close()
    return None


_lock = threading.Lock()
_ports = _Ports()
