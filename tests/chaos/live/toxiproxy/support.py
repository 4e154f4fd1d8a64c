"""Code that is shared by the tests of this folder."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from quorate.chaos.live.toxiproxy.api import Proxy

SOON_S = 60.0


@asynccontextmanager
async def dialled(
    address: str,
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    host, port = address.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        yield reader, writer
    finally:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


async def say(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, data: bytes) -> bytes:
    writer.write(data)
    async with asyncio.timeout(SOON_S):
        return await reader.readexactly(len(data))


async def rest_of(reader: asyncio.StreamReader) -> bytes:
    """Read until the connection ends. A proxy that closes it with unread bytes resets it."""
    received = b""
    async with asyncio.timeout(SOON_S):
        with suppress(ConnectionResetError):
            while chunk := await reader.read(4096):
                received += chunk
    return received


async def create_proxy(api, name, upstream):
    """Create a proxy on a free port."""
    await api.populate([Proxy(name, "127.0.0.1:0", upstream)])
    return await api.proxy(name)
