"""A benchmark process that sends pipelined commands to Redis over a few connections.

A waited write is a SET followed by `WAIT` on the same connection. It is acknowledged once the
required replicas have it in memory. `WAIT` blocks its connection, so writes that arrive meanwhile
share the next `WAIT`, as in a group commit. A read of a missing key is an error.

A waited job uses `WAITAOF` in the same way, after its `XADD` and after its `XACK`. That waits until
the required replicas have synced the write to disk.

Run by the harness: `python -m quorate.bench.peers.redis_load`.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable
from typing import Any, cast

from quorate.bench.load.closed_loop import answer_load
from quorate.bench.peers.resp import Connection, RespError, connect
from quorate.chaos.process.worker import Command, serve
from quorate.hosts.settings.loop import run as run_loop

CONNECTIONS_MAX = 8
WAIT_TIMEOUT_MS = 5000
JOBS, GROUP = b"jobs", b"workers"
KEPT = (b"MAXLEN", b"~", b"100000")
"""Keep as many messages as a quorate topic does."""


class WaitWrites:
    """Writes on one connection that are acknowledged when `replicas` have them.

    They must have them in memory, or with `synced` on disk.
    """

    def __init__(self, connection: Connection, replicas: int, *, synced: bool = False) -> None:
        self._connection = connection
        wait = (b"WAITAOF", b"1") if synced else (b"WAIT",)
        self._wait = (*wait, b"%d" % replicas, b"%d" % WAIT_TIMEOUT_MS)
        self._replicas = replicas
        self._queued: list[tuple[tuple[bytes, ...], asyncio.Future[Any]]] = []
        self._task: asyncio.Task[None] | None = None

    def send(self, *words: bytes) -> asyncio.Future[Any]:
        """Queue a write for the next group. It raises `RespError`, `ConnectionError`."""
        done: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._queued.append((words, done))
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._groups())
        return done

    async def _groups(self) -> None:
        while self._queued:
            group, self._queued = self._queued, []
            answers = [self._connection.send(*words) for words, _ in group]
            waited = self._connection.send(*self._wait)
            reply = await asyncio.gather(*answers, waited, return_exceptions=True)
            short = _short(reply[-1], self._replicas)
            for (_, done), answer in zip(group, reply, strict=False):
                error = answer if isinstance(answer, BaseException) else short
                if done.done():
                    continue
                if error is None:
                    done.set_result(answer)
                else:
                    done.set_exception(error)


def _short(answer: object, replicas: int) -> BaseException | None:
    """Return the error for a reply to `WAIT`, if any. `WAIT` reports a count instead of failing."""
    if isinstance(answer, BaseException):
        return answer
    if isinstance(answer, list):  # WAITAOF counts the primary first
        answer = cast("list[object]", answer)[-1]
    if isinstance(answer, int) and answer >= replicas:
        return None
    return RespError(f"{answer} of {replicas} replicas within {WAIT_TIMEOUT_MS} ms")


async def load(command: Command) -> dict[str, Any]:
    """Run a closed loop of `op` at `address`. With `replicas` 0, writes skip `WAIT`."""
    in_flight: int = command["in_flight"]
    count = min(in_flight, CONNECTIONS_MAX)
    connections = [await connect(command["address"]) for _ in range(count)]
    try:
        if command["op"] == "job":
            await connections[0].send(b"DEL", JOBS)
            await connections[0].send(b"XGROUP", b"CREATE", JOBS, GROUP, b"$", b"MKSTREAM")
        return await answer_load(operation(command, connections), command)
    finally:
        for connection in connections:
            connection.close()


def operation(
    command: Command, connections: list[Connection]
) -> Callable[[int], Awaitable[object]]:
    """Return the operation of the load, which cycles through all keys and connections."""
    keys = [b"bench/%06d" % n for n in range(command["keys"])]
    count, over = len(keys), len(connections)
    value = os.urandom(command["value_bytes"])
    if command["op"] == "publish":
        return lambda n: connections[n % over].send(b"XADD", b"topic", *KEPT, b"*", b"v", value)
    is_job, replicas = command["op"] == "job", command["replicas"]
    writers = [WaitWrites(one, replicas, synced=is_job) if replicas else one for one in connections]
    if not is_job:
        return lambda n: writers[n % over].send(b"SET", keys[n % count], value)
    if replicas and over > 1:  # a wait blocks its connection, so the reads get their own
        return lambda n: _job(writers[1 + n % (over - 1)], connections[0], value)
    return lambda n: _job(writers[n % over], connections[n % over], value)


async def _job(writer: Connection | WaitWrites, reader: Connection, value: bytes) -> None:
    """Enqueue a job, read a job and acknowledge it."""
    await writer.send(b"XADD", JOBS, *KEPT, b"*", b"v", value)
    taken: Any = await reader.send(
        b"XREADGROUP", b"GROUP", GROUP, b"one", b"COUNT", b"1", b"STREAMS", JOBS, b">"
    )
    ((_, ((id_, _),)),) = taken
    if await writer.send(b"XACK", JOBS, GROUP, id_) != 1:
        raise LookupError("no such job")


async def info(command: Command) -> dict[str, str]:
    """The lines of `INFO` of one section, at `address`."""
    connection = await connect(command["address"])
    try:
        reply = await connection.send(b"INFO", command["section"].encode())
    finally:
        connection.close()
    text = reply.decode() if isinstance(reply, bytes) else ""
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def main() -> None:
    run_loop(serve({"load": load, "info": info}))


if __name__ == "__main__":
    main()
