# pyright: basic, reportMissingImports=false
"""A benchmark process that calls etcd through aetcd (gRPC), and through its JSON gateway.

Run by the harness, in a separate Python: `etcd_clients.py ADDRESS`.
"""

import json
import sys
from base64 import b64decode, b64encode
from typing import Any

import aetcd
import aiohttp
import uvloop

from quorate.bench.load.client_calls import TTL_S, serve_calls

LOCK_LEASE_S = 3600
"""aetcd leaves a lease behind for each lock. Their expiry must not slow later rows down."""


def encoded(value: Any) -> bytes:
    if isinstance(value, bytes):
        return value
    return (value if isinstance(value, str) else json.dumps(value)).encode()


def decoded(data: bytes) -> Any:
    return json.loads(data) if data[:1] == b"{" else data.decode()


def as_text(value: Any) -> str:
    return b64encode(encoded(value)).decode()


class GrpcCalls:
    """The calls through aetcd."""

    def __init__(self, client: Any) -> None:
        self._client = client

    async def put(self, key: str, value: Any) -> None:
        await self._client.put(key.encode(), encoded(value))

    async def get(self, key: str) -> Any:
        return decoded((await self._client.get(key.encode())).value)

    async def range(self, prefix: str) -> list[Any]:
        return [decoded(row.value) for row in await self._client.get_prefix(prefix.encode())]

    async def lease(self) -> None:
        await (await self._client.lease(TTL_S)).revoke()

    async def lock(self, name: str) -> None:
        async with self._client.lock(name.encode(), LOCK_LEASE_S):
            pass


class GatewayCalls:
    """The calls through the gateway. A lock reuses a lease, as a quorate client does."""

    def __init__(self, http: aiohttp.ClientSession) -> None:
        self._http = http
        self._idle_leases: list[str] = []

    async def _post(self, path: str, **fields: object) -> Any:
        async with self._http.post(f"/v3/{path}", json=fields) as response:
            return json.loads(await response.read())

    async def _read(self, **fields: str) -> list[Any]:
        rows = (await self._post("kv/range", **fields))["kvs"]
        return [decoded(b64decode(row["value"])) for row in rows]

    async def _grant(self, ttl_s: int) -> str:
        return (await self._post("lease/grant", TTL=ttl_s))["ID"]

    async def put(self, key: str, value: Any) -> None:
        await self._post("kv/put", key=as_text(key), value=as_text(value))

    async def get(self, key: str) -> Any:
        return (await self._read(key=as_text(key)))[0]

    async def range(self, prefix: str) -> list[Any]:
        return await self._read(key=as_text(prefix), range_end=as_text(prefix + "~"))

    async def lease(self) -> None:
        await self._post("lease/revoke", ID=await self._grant(TTL_S))

    async def lock(self, name: str) -> None:
        lease = self._idle_leases.pop() if self._idle_leases else await self._grant(LOCK_LEASE_S)
        held = await self._post("lock/lock", name=as_text(name), lease=lease)
        await self._post("lock/unlock", key=held["key"])
        self._idle_leases.append(lease)


async def main(address: str) -> None:
    host, port = address.split(":")
    async with (
        aetcd.Client(host, int(port)) as client,
        aiohttp.ClientSession(f"http://{address}", raise_for_status=True) as http,
    ):
        await serve_calls({"aetcd": GrpcCalls(client), "HTTP": GatewayCalls(http)})


if __name__ == "__main__":
    uvloop.run(main(sys.argv[1]))
