"""A benchmark process that calls the leader of the bare cluster (`bare_host.py`).

Run by the harness: `python -m quorate.bench.peers.bare_clients ADDRESS`.
"""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from threading import Thread
from types import SimpleNamespace
from typing import Any

import aiohttp
from msgspec import msgpack

from quorate.bench.load.client_calls import KEYS, serve_calls
from quorate.bench.peers.quorate_clients import HttpCalls
from quorate.core.values import codec
from quorate.hosts.settings.loop import run as run_loop


class BareClient:
    """Sends the calls of one turn of the event loop in one frame."""

    def __init__(self) -> None:
        self._numbers = count()
        self._answers: dict[int, asyncio.Future[Any]] = {}
        self._unsent: list[Any] = []
        self._wanted = asyncio.Event()

    async def run(self, address: str) -> None:
        async with aiohttp.ClientSession() as http, http.ws_connect(f"ws://{address}") as socket:
            await asyncio.gather(self._send(socket), self._receive(socket))

    async def _send(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        while await self._wanted.wait():
            self._wanted.clear()
            calls, self._unsent = self._unsent, []
            await socket.send_bytes(msgpack.encode(calls))

    async def _receive(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        async for frame in socket:
            for number, answer in msgpack.decode(frame.data):
                self._answers.pop(number).set_result(answer)

    def _call(self, name: str, key: str, value: bytes = b"") -> asyncio.Future[Any]:
        self._unsent.append((number := next(self._numbers), name, key, value))
        self._wanted.set()
        return self._answers.setdefault(number, asyncio.Future())

    async def put(self, key: str, value: object) -> None:
        await self._call("put", key, codec.dumps(value))

    async def get(self, key: str) -> Any:
        return codec.decode_value(await self._call("get", key))

    async def range(self, prefix: str) -> list[Any]:
        keys, values, *numbers = zip(*await self._call("range", prefix), strict=True)
        return list(zip(keys, codec.show_values(values, "key", keys), *numbers, strict=True))

    async def lease(self) -> None:
        await self._call("grant", "")
        await self._call("revoke", "")

    async def lock(self, name: str) -> None:
        await self._call("lock", name)
        await self._call("unlock", name)


async def main(address: str) -> None:
    client, shared, loop = BareClient(), BareClient(), asyncio.new_event_loop()
    Thread(target=loop.run_until_complete, args=(shared.run(address),), daemon=True).start()

    def put(key: str, value: object) -> None:
        asyncio.run_coroutine_threadsafe(shared.put(key, value), loop).result()

    in_thread = partial(asyncio.get_running_loop().run_in_executor, ThreadPoolExecutor(KEYS))
    threads = SimpleNamespace(put=partial(in_thread, put))
    running = asyncio.create_task(client.run(address))
    async with aiohttp.ClientSession(f"http://{address}", raise_for_status=True) as http:
        await serve_calls({"Client": client, "Sync API": threads, "HTTP": HttpCalls(http)})
    running.cancel()


if __name__ == "__main__":
    run_loop(main(sys.argv[1]))
