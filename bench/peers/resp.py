"""A minimal pipelining Redis client for the benchmarks, on the C codec `hiredis`.

Commands from one event loop iteration are sent in one write, and replies arrive in the same
sequence. An `-ERR ...` reply raises `RespError` for that command only. Invalid RESP closes the
connection and fails all pending commands.
"""

import asyncio
from collections import deque
from typing import Any, cast

import hiredis

Answer = bytes | int | list[Any] | None
"""A string, an integer, an array, or nothing."""


class RespError(Exception):
    """Redis rejected a command, or sent invalid RESP."""


class Connection(asyncio.Protocol):
    """One connection. Make it with `connect`."""

    def __init__(self) -> None:
        self._decoder = hiredis.Reader(protocolError=RespError, replyError=RespError)
        self._waiting: deque[asyncio.Future[Answer]] = deque()
        self._out: list[bytes] = []
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._lost: Exception | None = None

    def send(self, *words: bytes) -> asyncio.Future[Answer]:
        """Send a command; the future is its answer. It raises `RespError` if Redis refuses, and
        `ConnectionError` if the connection breaks first."""
        answer: asyncio.Future[Answer] = self._loop.create_future()
        if self._lost is not None:
            answer.set_exception(ConnectionError(str(self._lost)))
            return answer
        if not self._out:
            self._loop.call_soon(self._flush)
        self._out.append(cast(Any, hiredis).pack_command(words))
        self._waiting.append(answer)
        return answer

    def close(self) -> None:
        """Close the connection. Pending commands fail with `ConnectionError`."""
        if self._transport is not None:
            self._transport.close()

    def _flush(self) -> None:
        data, self._out = b"".join(self._out), []
        if self._transport is not None:
            self._transport.write(data)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        try:
            self._decoder.feed(data)
            while (answer := self._decoder.gets()) is not False:
                self._answer(answer)
        except RespError as error:
            self._break(error)

    def _answer(self, answer: Answer | RespError) -> None:
        if not self._waiting:
            raise RespError(f"an answer that nobody asked for: {answer!r:.40}")
        future = self._waiting.popleft()
        if future.done():
            return
        if isinstance(answer, RespError):
            future.set_exception(answer)
        else:
            future.set_result(answer)

    def connection_lost(self, exc: Exception | None) -> None:
        self._break(exc or ConnectionError("Redis closed the connection"))

    def _break(self, error: Exception) -> None:
        self._lost = self._lost or error
        self.close()
        while self._waiting:
            future = self._waiting.popleft()
            if not future.done():
                future.set_exception(ConnectionError(str(error)))


async def connect(address: str) -> Connection:
    """A connection to "host:port". Raises `OSError`."""
    host, _, port = address.rpartition(":")
    loop = asyncio.get_running_loop()
    _, connection = await loop.create_connection(Connection, host, int(port))
    return connection
