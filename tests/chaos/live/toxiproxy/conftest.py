"""Provides the Toxiproxy binary, and a service behind a proxy."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from tests.chaos_server import toxiproxy_binary

__all__ = ["echo", "halt", "toxiproxy_binary"]


def halt(pid: int) -> None:
    """Send SIGSTOP to a child, and wait until all its threads stop, since signals are
    asynchronous.
    """
    os.kill(pid, signal.SIGSTOP)
    os.waitid(os.P_PID, pid, os.WSTOPPED)


@asynccontextmanager
async def echo() -> AsyncIterator[str]:
    """The address of an echo service."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                writer.write(data)
                await writer.drain()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
