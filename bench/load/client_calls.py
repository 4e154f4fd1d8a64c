"""The calls of the benchmark `client_calls`, written once for every client of every system.

This module needs only the standard library, so it also runs in the Python of a peer.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping, Sized
from functools import partial
from typing import Any, Final

from quorate.bench.load.closed_loop import answer_load
from quorate.chaos.process.worker import Command, serve

KEYS: Final = 64
LISTED_KEYS: Final = 1000
TTL_S: Final = 10
TEXT: Final = "x" * 100
BLOB: Final = os.urandom(100_000)
DOCUMENT: Final = {
    "service": "billing",
    "routes": [{"path": f"/v1/items/{n}", "weight": n, "tags": ["a", "b"]} for n in range(170)],
}

Client = Any
"""Has those of `put(key, value)`, `get(key)`, `range(prefix)`, `lease()` and `lock(name)` that its
rows use. A read returns decoded values, and a lease or a lock is given up before the call ends."""


async def _range(client: Client, _: int) -> None:
    rows: Sized = await client.range("list/")
    if len(rows) != LISTED_KEYS:
        raise ValueError(f"the range has {len(rows)} keys instead of {LISTED_KEYS}")


CALLS: Final[Mapping[str, Callable[[Client, int], Awaitable[object]]]] = {
    "put": lambda client, n: client.put(f"text/{n % KEYS}", TEXT),
    "get": lambda client, _: client.get("list/0001"),
    "put of a 10 KB document": lambda client, n: client.put(f"document/{n % KEYS}", DOCUMENT),
    "get of a 10 KB document": lambda client, _: client.get("document"),
    "put of 100 KB of bytes": lambda client, n: client.put(f"bytes/{n % KEYS}", BLOB),
    "range of 1,000 keys": _range,
    "lease, granted and revoked": lambda client, _: client.lease(),
    "lock, taken and released": lambda client, _: client.lock("lock"),
}


async def serve_calls(clients: Mapping[str, Client]) -> None:
    """Write the keys that the calls read, and then run the loads that the harness asks for."""
    writer = next(iter(clients.values()))
    await writer.put("document", DOCUMENT)
    await asyncio.gather(*(writer.put(f"list/{n:04}", TEXT) for n in range(LISTED_KEYS)))

    async def load(command: Command) -> dict[str, Any]:
        return await answer_load(partial(CALLS[command["call"]], clients[command["via"]]), command)

    await serve({"load": load})
