"""A write is dropped if the connection was closed because its dialling was cancelled."""

import asyncio
import socket

import pytest
import uvloop

from quorate.core.wire.mesh_state import write_if_open

pytestmark = pytest.mark.sockets


async def write_after_cancelling(write):
    transports = []

    class Cancelling(asyncio.Protocol):
        def connection_made(self, transport):
            transports.append(transport)
            dialling.cancel()

    with socket.create_server(("127.0.0.1", 0)) as server:
        loop, connected = asyncio.get_running_loop(), socket.create_connection(server.getsockname())
        dialling = loop.create_task(loop.create_connection(Cancelling, sock=connected))
        await asyncio.wait([dialling])
        write(transports[0], b"x")
        transports[0].close()
        transports[0].abort()


def test_the_write_raises_nothing():
    uvloop.run(write_after_cancelling(write_if_open))


def test_injected_bug_only_is_closing_is_checked():
    with pytest.raises(RuntimeError, match="closed"):
        uvloop.run(write_after_cancelling(lambda to, data: to.is_closing() or to.write(data)))
