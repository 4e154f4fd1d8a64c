"""A host of the bare cluster, which does only what no replicated store can omit.

A write is synced to the log of a majority, and a read waits for one follower's answer. The leader
is fixed, and the state is a dict. There are no elections, checks, limits, history or recovery.

Run by the harness: `python -m quorate.bench.peers.bare_host LOG ADDRESS [FOLLOWER ...]`.
"""

import asyncio
import os
import sys
from collections import defaultdict
from functools import partial
from typing import Any

from aiohttp import web
from msgspec import json, msgpack

from quorate.chaos.process.worker import serve
from quorate.core.values import codec
from quorate.core.wire.address import parse
from quorate.hosts.settings.loop import run as run_loop

LOG_BYTES = 64 << 20
HEADER_BYTES = 4

Link = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Log:
    """A preallocated file, which is overwritten in a circle."""

    def __init__(self, path: str) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DSYNC)
        self._end = os.write(self._file, bytes(LOG_BYTES))

    def append(self, entry: bytes) -> None:
        if entry:
            start = self._end if self._end + len(entry) <= LOG_BYTES else 0
            self._end = start + os.pwrite(self._file, entry, start)


async def follow(log: Log, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while True:
        size_bytes = int.from_bytes(await reader.readexactly(HEADER_BYTES))
        log.append(await reader.readexactly(size_bytes))
        writer.write(b"\0")


class Leader:
    """Serves a client's WebSocket, and the paths of `/v1/kv` that the benchmark uses."""

    def __init__(self, log: Log, followers: list[Link]) -> None:
        self._log = log
        self._followers = followers
        self._values: dict[str, bytes] = {}
        self._locks: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._writes: list[Any] = []
        self._waiting: list[asyncio.Future[None]] = []
        self._wanted = asyncio.Event()

    def _round(self, *write: object) -> asyncio.Future[None]:
        self._writes += write
        self._waiting.append(done := asyncio.Future[None]())
        self._wanted.set()
        return done

    async def replicate(self) -> None:
        while await self._wanted.wait():
            self._wanted.clear()
            entry = msgpack.encode(self._writes) if self._writes else b""
            waiting, self._waiting, self._writes = self._waiting, [], []
            for _, writer in self._followers[: 2 if entry else 1]:
                writer.write(len(entry).to_bytes(HEADER_BYTES) + entry)
            self._log.append(entry)
            await self._followers[0][0].readexactly(1)
            for done in waiting:
                done.set_result(None)

    def _listed(self, prefix: str) -> list[str]:
        return [key for key in self._values if key.startswith(prefix)]

    async def _call(self, number: int, name: str, key: str, value: bytes) -> tuple[int, Any]:
        await (self._round() if name in ("get", "range") else self._round(key, value))
        if name == "put":
            self._values[key] = value
        elif name == "lock":
            await self._locks[key].acquire()
        elif name == "unlock":
            self._locks[key].release()
        elif name == "range":
            return number, [(key, self._values[key], 1, 1, 1, 0) for key in self._listed(key)]
        return number, self._values[key] if name == "get" else None

    async def socket(self, request: web.Request) -> web.StreamResponse:
        socket = web.WebSocketResponse(compress=False, max_msg_size=0)
        await socket.prepare(request)

        async def answer(calls: list[Any]) -> None:
            answers = await asyncio.gather(*(self._call(*call) for call in calls))
            await socket.send_bytes(msgpack.encode(answers))

        async with asyncio.TaskGroup() as tasks:
            async for frame in socket:
                calls = msgpack.decode(frame.data)
                # A waiter for a lock must not hold back the other answers of its frame.
                for part in [[call] for call in calls] if "lock" in calls[0][2] else [calls]:
                    tasks.create_task(answer(part))
        return socket

    async def http(self, request: web.Request) -> web.Response:
        key = request.match_info["key"][1:]
        if request.method == "PUT":
            await self._call(0, "put", key, codec.dumps(json.decode(await request.read())))
        else:
            await self._round()
        keys = [key] if key else self._listed(request.query["prefix"])
        records = [{"key": key, "value": codec.decode_value(self._values[key])} for key in keys]
        return web.Response(body=json.encode(records[0] if key else {"records": records}))


async def main(path: str, address: str, *followers: str) -> None:
    log = Log(path)
    if not followers:
        await asyncio.start_server(partial(follow, log), *parse(address), limit=LOG_BYTES)
        await serve({})
        return
    leader = Leader(log, [await asyncio.open_connection(*parse(one)) for one in followers])
    app = web.Application()
    app.add_routes([web.get("/", leader.socket), web.route("*", "/v1/kv{key:.*}", leader.http)])
    await (runner := web.AppRunner(app, access_log=None)).setup()
    await web.TCPSite(runner, *parse(address)).start()
    replication = asyncio.create_task(leader.replicate())
    await serve({})
    replication.cancel()


if __name__ == "__main__":
    run_loop(main(*sys.argv[1:]))
