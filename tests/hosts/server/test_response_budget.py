"""The responses of all HTTP callers together have a bounded size."""

import asyncio
import base64
import gc
import socket
import tracemalloc
from contextlib import ExitStack

import pytest

from quorate.hosts.server import parsing, response_budget
from tests.hosts.client.cluster_support import until
from tests.hosts.server.real_hosts import run

VALUE = bytes(6 << 20)
"""Its response is more than the kernel's buffers take."""

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run)]


@pytest.fixture(autouse=True)
def room_for_one_response(monkeypatch):
    monkeypatch.setattr(response_budget, "READS_BYTES_MAX", 10 << 20)
    monkeypatch.setattr(response_budget, "TOTAL_BYTES_MAX", 10 << 20)


async def stall(sockets, host, target):
    """Send a request, and read only the start of its response."""
    loop, caller = asyncio.get_running_loop(), sockets.enter_context(socket.socket())
    caller.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    caller.setblocking(False)
    await loop.sock_connect(caller, ("127.0.0.1", int(host.admin_address.rpartition(":")[2])))
    await loop.sock_sendall(caller, f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    await loop.sock_recv(caller, 1)


async def fetch(http, url):
    async with http.get(f"{url}/v1/kv/large?timeout=60") as response:
        return base64.b64decode((await response.json())["value"]["$bytes"])


async def test_a_burst_of_readers_is_served_in_turn(host, http, url, /):
    await host.kv.put("large", VALUE, timeout=60)
    assert await asyncio.gather(*(fetch(http, url) for _ in range(4))) == [VALUE] * 4


async def test_a_read_waits_for_a_slow_reader_until_that_has_stalled(
    host, http, url, /, monkeypatch
):
    await host.kv.put("large", VALUE, timeout=60)
    await host.kv.put("small", 1)
    monkeypatch.setattr(response_budget, "STALLED_S", 600)
    with ExitStack() as sockets:
        await stall(sockets, host, "/v1/kv/large")
        async with http.get(f"{url}/v1/kv/large?timeout=1") as response:
            assert response.status == 503
        async with http.get(f"{url}/v1/kv/small") as response:
            assert response.status == 200
        monkeypatch.setattr(response_budget, "STALLED_S", 0.1)
        assert await fetch(http, url) == VALUE


async def test_a_slow_reader_that_keeps_reading_is_not_disconnected(host, http, url, /):
    await host.kv.put("large", VALUE, timeout=60)
    async with http.get(f"{url}/v1/kv/large") as slow:
        waiting = asyncio.create_task(fetch(http, url))
        size_bytes = 0
        for _ in range(80):
            size_bytes += len(await slow.content.readexactly(20_000))
            await asyncio.sleep(0.05)  # tidy-ok: it is a slow reader
        assert size_bytes + len(await slow.read()) == slow.content_length
    assert await waiting == VALUE


async def test_stalled_watches_are_disconnected_beyond_the_limit(host, http, url, /):
    with ExitStack() as sockets:
        for _ in range(3):
            await stall(sockets, host, "/v1/watch?prefix=large")
        server = host._admin
        await until(lambda: server.statistics()["watches"] == 3)
        await host.kv.put("large", VALUE, timeout=60)
        await until(lambda: server.statistics()["watches"] == 1)


async def test_a_large_body_waits_for_slow_senders_and_a_small_one_does_not(host, http, url, /):
    async def put(value, timeout):
        async with http.put(f"{url}/v1/kv/key?timeout={timeout}", json=value) as response:
            return response.status

    head = b"PUT /v1/kv/slow?timeout=60 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4000000\r\n"
    address = "127.0.0.1", int(host.admin_address.rpartition(":")[2])
    with ExitStack() as sockets:
        for _ in range(parsing.UPLOADS_MAX):
            sender = sockets.enter_context(socket.create_connection(address))
            sender.sendall(head + b"Content-Type: application/json\r\n\r\n[")
        await until(lambda: host._admin.statistics()["connections"] >= parsing.UPLOADS_MAX)
        assert await put("small", 60) == 200
        large = asyncio.create_task(put("x" * 200_000, 60))
        assert not (await asyncio.wait([large], timeout=0.5))[0]
    assert await large == 200


async def test_an_idle_connection_keeps_no_body(host, http, url, /):
    await host.kv.put("large", VALUE, timeout=60)
    with ExitStack() as stack:
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        await fetch(http, url)
        gc.collect()
        kept = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, "*/admin/*")])
        assert sum(trace.size for trace in kept.traces) < 1 << 20
