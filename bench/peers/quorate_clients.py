"""A benchmark process that calls a quorate host through a client, the sync API and HTTP.

Run by the harness: `python -m quorate.bench.peers.quorate_clients ADDRESS`.
"""

import asyncio
import json
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace
from typing import Any

import aiohttp

import quorate
import quorate.sync
from quorate.bench.load.client_calls import KEYS, TTL_S, serve_calls
from quorate.hosts.settings.loop import run as run_loop

CALL_TIMEOUT_S = 20.0


class ClientCalls:
    """The calls through `quorate.connect`."""

    def __init__(self, client: quorate.Client) -> None:
        self._client = client
        self.put = client.kv.put
        self.get = client.kv.get
        self.range = client.kv.range

    async def lease(self) -> None:
        await (await self._client.leases.grant(TTL_S)).revoke()

    async def lock(self, name: str) -> None:
        async with self._client.lock(name, ttl=TTL_S):
            pass


class HttpCalls:
    """The calls through the HTTP API."""

    def __init__(self, http: aiohttp.ClientSession) -> None:
        self._http = http

    async def _request(self, method: str, path: str, value: object = None) -> Any:
        async with self._http.request(method, f"/v1/kv{path}", json=value) as response:
            return json.loads(await response.read())

    async def put(self, key: str, value: object) -> None:
        await self._request("PUT", f"/{key}", value)

    async def get(self, key: str) -> Any:
        return (await self._request("GET", f"/{key}"))["value"]

    async def range(self, prefix: str) -> list[Any]:
        return [
            row["value"] for row in (await self._request("GET", f"?prefix={prefix}"))["records"]
        ]


async def main(address: str) -> None:
    blocking = quorate.sync.connect(address, timeout=CALL_TIMEOUT_S)
    in_thread = partial(asyncio.get_running_loop().run_in_executor, ThreadPoolExecutor(KEYS))
    threads = SimpleNamespace(put=partial(in_thread, blocking.kv.put))
    async with (
        quorate.connect(address, timeout=CALL_TIMEOUT_S) as client,
        aiohttp.ClientSession(f"http://{address}", raise_for_status=True) as http,
    ):
        await serve_calls(
            {"Client": ClientCalls(client), "Sync API": threads, "HTTP": HttpCalls(http)}
        )


if __name__ == "__main__":
    run_loop(main(sys.argv[1]))
