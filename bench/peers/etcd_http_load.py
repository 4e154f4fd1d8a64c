"""A benchmark process that writes to etcd's JSON gateway, with aiohttp and keep-alive connections.

Any status other than 200 is an error. Each request in flight has its own HTTP/1.1 connection, up to
`CONNECTIONS_MAX`. Latency includes the wait for a connection.

Run by the harness: `python -m quorate.bench.peers.etcd_http_load`.
"""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp

from quorate.bench.load.closed_loop import answer_load
from quorate.chaos.process.worker import Command, serve
from quorate.hosts.settings.loop import run as run_loop

CONNECTIONS_MAX = 256
CALL_TIMEOUT_S = 20.0
TEXT_CHARACTERS_MAX = 300


class Refused(Exception):
    """The response status was not 200."""


def session(connections: int) -> aiohttp.ClientSession:
    """Create a session with at most `connections` keep-alive connections."""
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=connections),
        timeout=aiohttp.ClientTimeout(total=CALL_TIMEOUT_S),
    )


async def ask(http: aiohttp.ClientSession, url: str, fields: object) -> bytes:
    """POST JSON, and return the answer. Raises `Refused`, `aiohttp.ClientError`, `TimeoutError`."""
    async with http.post(url, json=fields) as answer:
        body = await answer.read()
        if answer.status != 200:
            text = body.decode(errors="replace")[:TEXT_CHARACTERS_MAX]
            raise Refused(f"{answer.status}: {text}")
        return body


async def load(command: Command) -> dict[str, Any]:
    """Run a closed loop of puts, spread over `urls`."""
    in_flight: int = command["in_flight"]
    async with session(min(in_flight, CONNECTIONS_MAX)) as http:
        return await answer_load(operation(command, http), command)


def operation(command: Command, http: aiohttp.ClientSession) -> Callable[[int], Awaitable[object]]:
    """Return the operation of the load, which cycles through all keys and addresses."""
    urls = command["urls"]
    keys = [f"bench/{n:06d}" for n in range(command["keys"])]
    count, over = len(keys), len(urls)
    value = os.urandom(command["value_bytes"])

    async def put(n: int) -> object:
        fields = {"key": _text(keys[n % count].encode()), "value": _text(value)}
        return await ask(http, urls[n % over] + "/v3/kv/put", fields)

    return put


def _text(value: bytes) -> str:
    return base64.b64encode(value).decode()


async def post(command: Command) -> Any:
    """The JSON answer to a POST of `body` (JSON) at `url` + `path`."""
    async with session(1) as http:
        return json.loads(await ask(http, command["url"] + command["path"], command["body"]))


if __name__ == "__main__":
    run_loop(serve({"load": load, "post": post}))
