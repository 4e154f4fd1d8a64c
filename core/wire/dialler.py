"""Resolves names and opens TCP connections, for hosts and for clients.

Invariants:
- A name has at most one lookup at a time, so a bad name cannot exhaust the event loop's threads.
- A lookup outlives the attempt that started it, and its answer serves the next attempt.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from aiohappyeyeballs import start_connection  # pyright: ignore[reportUnknownVariableType]

from quorate.core.system.forks import keep_from_children
from quorate.core.system.tasks import cancel_and_wait, start_task
from quorate.core.wire.address import is_numeric

NOT_SENT_BYTES: Final = 32 * 1024
"""The limit on unsent bytes in the kernel, where urgent messages can no longer overtake them."""
FRESH_ANSWER_S: Final = 0.25
"""How long a lookup is awaited if the name has addresses from an earlier one."""
NEXT_ADDRESS_S: Final = 0.25
"""After this time, the next address of a name is tried in parallel (RFC 8305)."""


async def _look_up(name: str) -> list[str]:
    try:
        rows = await asyncio.get_running_loop().getaddrinfo(name, 0, type=socket.SOCK_STREAM)
    except RuntimeError:
        # Thread pools refuse work once the main thread has ended, and a new thread may fail too.
        # Other threads and exit handlers still need their connections, so block the loop instead.
        rows = socket.getaddrinfo(name, 0, type=socket.SOCK_STREAM)
    # A link-local IPv6 address needs its scope, which is the fourth field.
    return [f"{at[0]}%{at[-1]}" if any(at[3:]) else str(at[0]) for *_, at in rows]


class Resolver:
    """Remembers the addresses of names, for the times when `look_up` is slow or fails."""

    def __init__(self, look_up: Callable[[str], Awaitable[list[str]]] = _look_up) -> None:
        self.look_up = look_up
        self._ips: dict[str, list[str]] = {}
        self._errors: dict[str, str] = {}
        self._lookups: dict[str, asyncio.Task[None]] = {}

    def refresh(self, name: str) -> None:
        """Look `name` up in the background, unless that is under way or needless."""
        if name not in self._lookups and not is_numeric(name):
            self._lookups[name] = start_task(asyncio.get_running_loop(), self._update(name))

    async def _update(self, name: str) -> None:
        try:
            self._ips[name] = await self.look_up(name)
        except Exception as error:  # nobody awaits this task, so `resolve` reports it
            self._errors[name] = str(error)
            if isinstance(error, socket.gaierror) and error.errno == socket.EAI_NONAME:
                self._ips.pop(name, None)  # the addresses of a deleted name may have a new owner
        finally:
            del self._lookups[name]

    async def resolve(self, name: str) -> list[str]:
        """Return the IP addresses of `name`. Raises `OSError` if none is known."""
        if is_numeric(name):
            return [name]
        self.refresh(name)
        wait_s = FRESH_ANSWER_S if self._ips.get(name) else None
        await asyncio.wait([self._lookups[name]], timeout=wait_s)
        if not self._ips.get(name):
            reason = self._errors.get(name, "it has no address")
            raise OSError(f"the name {name!r} does not resolve: {reason}")
        return self._ips[name]

    def timeout_hint(self, name: str) -> str:
        """Return the text to append to the error of a connection attempt that timed out."""
        hint = f" (the DNS lookup of {name!r} is slow: check the name servers)"
        return hint if name in self._lookups else ""

    async def close(self) -> None:
        """Cancel the pending lookups."""
        await cancel_and_wait(list(self._lookups.values()))
        self._lookups.clear()


async def open_socket(ips: Sequence[str], port: int) -> socket.socket:
    """Return a connection to the first of `ips` that answers. Raises `OSError`.

    For a client, aiohttp makes the same call of `start_connection`.
    """
    sock = await start_connection(
        [(family_of(ip), socket.SOCK_STREAM, 0, "", (ip, port)) for ip in ips],
        happy_eyeballs_delay=NEXT_ADDRESS_S,
        socket_factory=new_socket,
    )
    try:
        if sock.getsockname() == sock.getpeername():
            raise OSError("nothing is listening there (the kernel connected the port to itself)")
    except OSError:
        sock.close()
        raise
    return sock


def family_of(ip: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in ip else socket.AF_INET


def new_socket(address_info: tuple[Any, ...]) -> socket.socket:
    """Create the socket for a row of `getaddrinfo`."""
    sock = socket.socket(*address_info[:3])
    keep_from_children(sock)
    prepare(sock)
    return sock


def prepare(sock: socket.socket) -> None:
    """Disable Nagle's algorithm, and limit the unsent bytes in the kernel."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with suppress(OSError, AttributeError):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, NOT_SENT_BYTES)
