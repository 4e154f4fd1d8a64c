"""The client of etcd's JSON gateway, against a minimal server."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from quorate.bench.peers import etcd_http_load

pytestmark = [pytest.mark.processes, pytest.mark.runner(run=asyncio.run)]

ORDER = {"in_flight": 4, "keys": 8, "value_bytes": 16, "warmup_s": 0.0, "seconds": 0.05}


class FakeServer:
    """Stores puts in a dict. With `refuses`, it answers everything with 503."""

    def __init__(self, *, refuses: bool = False) -> None:
        self.refuses = refuses
        self.data: dict[str, bytes] = {}
        self.connections = 0
        self.url = ""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        try:
            while line := await reader.readline():
                method, path, _ = line.decode().split()
                size = 0
                while (header := await reader.readline()) != b"\r\n":
                    name, _, text = header.decode().partition(":")
                    size = int(text) if name.lower() == "content-length" else size
                status, body = self.answer(method, path, await reader.readexactly(size))
                head = f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n"
                writer.write(head.encode() + body)
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            writer.close()

    def answer(self, method: str, path: str, body: bytes) -> tuple[int, bytes]:
        if self.refuses:
            return 503, b'{"title": "no quorum"}'
        if path == "/v3/maintenance/status":
            return 200, b'{"header": {"member_id": "7"}, "leader": "7"}'
        assert (method, path) == ("POST", "/v3/kv/put")
        fields = json.loads(body)
        self.data[base64.b64decode(fields["key"]).decode()] = base64.b64decode(fields["value"])
        return 200, b"{}"


@asynccontextmanager
async def serving(fake: FakeServer) -> AsyncGenerator[FakeServer]:
    server = await asyncio.start_server(fake.serve, "127.0.0.1", 0)
    host, port = server.sockets[0].getsockname()
    fake.url = f"http://{host}:{port}"
    async with server:
        yield fake


async def test_a_load_keeps_its_connections_and_writes_every_key() -> None:
    async with serving(FakeServer()) as fake, etcd_http_load.session(4) as http:
        order = {**ORDER, "urls": [fake.url]}
        put = etcd_http_load.operation({**order, "op": "put"}, http)
        await asyncio.gather(*map(put, range(32)))
        assert len(fake.data) == 8
        assert fake.connections <= 4
        assert {len(value) for value in fake.data.values()} == {16}


async def test_a_refusal_raises_with_the_servers_message() -> None:
    async with serving(FakeServer(refuses=True)) as fake:
        order = {**ORDER, "op": "put", "urls": [fake.url]}
        done = await etcd_http_load.load(order)
        assert done["ops"] == 0
        assert "503" in done["error"]
        assert "no quorum" in done["error"]


async def test_a_post_answers_its_json() -> None:
    async with serving(FakeServer()) as fake:
        order: dict[str, Any] = {"url": fake.url, "path": "/v3/maintenance/status", "body": {}}
        assert (await etcd_http_load.post(order))["leader"] == "7"
