"""Bounds the memory of all HTTP responses that are being sent.

A read with a large response waits for room, because it can be repeated. A write's response and an
event cannot wait without holding their memory, so they may use a reserve. A caller that has stopped
reading is disconnected only when another needs its room.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from time import monotonic
from typing import Final

from aiohttp import web

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import Overloaded
from quorate.hosts.server.listener import HttpConnection

READS_BYTES_MAX = 128 << 20
TOTAL_BYTES_MAX = 256 << 20
UNQUEUED_BYTES_MAX: Final = 1 << 20
"""A read of this size never waits, so that metrics and the dashboard get through."""
CHUNK_BYTES: Final = 64 << 10
"""The size of one write. A response that fits in one is not counted."""
STALLED_S = 2.0
URGENT_STALLED_S: Final = 0.25
"""How long a caller may read nothing while a read waits, and while the reserve is used up."""
POLL_S: Final = 0.02
"""A waiting read polls, because nothing signals that a caller has stalled."""


class ResponseBudget:
    """The responses that one admin server is sending."""

    def __init__(self) -> None:
        self._progress_at: dict[HttpConnection, float] = {}
        self._size_bytes = 0
        self._queue = asyncio.Lock()

    async def admit(
        self, read: Callable[[], Awaitable[web.StreamResponse]], timeout_s: float
    ) -> web.StreamResponse:
        """Return the response of `read`, once there is room for it. Raises `Overloaded`."""
        until = monotonic() + timeout_s
        response = await read()
        size_bytes = len(_body_of(response))
        if size_bytes <= UNQUEUED_BYTES_MAX or (
            not self._queue.locked() and self._make_room(size_bytes, READS_BYTES_MAX, STALLED_S)
        ):
            return response
        del response  # a waiting read must hold no memory
        with suppress(TimeoutError):
            async with asyncio.timeout(until - monotonic()), self._queue:
                while not self._make_room(size_bytes, READS_BYTES_MAX, STALLED_S):  # noqa: ASYNC110
                    await asyncio.sleep(POLL_S)
                return await read()
        raise Overloaded(
            f"this host is sending {self._size_bytes} bytes to other callers; retry later",
            retry_after=FULL_RETRY_AFTER_S,
        )

    async def send(
        self, request: web.BaseRequest, connection: HttpConnection, response: web.StreamResponse
    ) -> web.StreamResponse:
        """Send a long response, and return one without its body for the idle connection to keep."""
        if len(body := _body_of(response)) <= CHUNK_BYTES:
            return response
        stream = web.StreamResponse(status=response.status, headers=response.headers)
        stream.content_length = len(body)
        if response.keep_alive is False:
            stream.force_close()
        with suppress(ConnectionError):
            await stream.prepare(request)
            await self.write(connection, stream, b"" if request.method == "HEAD" else body)
        return stream

    async def write(
        self, connection: HttpConnection, stream: web.StreamResponse, data: bytes
    ) -> None:
        """Write a part of a response as fast as its caller reads. Raises `ConnectionError`."""
        if len(data) <= CHUNK_BYTES:
            await stream.write(data)
            return
        if not self._make_room(len(data), TOTAL_BYTES_MAX, URGENT_STALLED_S):
            connection.close()
            raise ConnectionAbortedError("there is no room for the response")
        connection.limit_unsent(CHUNK_BYTES)
        connection.response_bytes = len(data)
        self._size_bytes += len(data)
        try:
            for at in range(0, len(data), CHUNK_BYTES):
                if connection.over:
                    raise ConnectionAbortedError("the caller stopped reading")
                self._progress_at[connection] = monotonic()
                await stream.write(data[at : at + CHUNK_BYTES])
        finally:
            self._release(connection)

    def _make_room(self, size_bytes: int, bytes_max: int, stalled_s: float) -> bool:
        """Disconnect stalled callers until a response fits. Alone, it may have any size."""
        while self._progress_at and self._size_bytes + size_bytes > bytes_max:
            slowest = min(self._progress_at, key=self._progress_at.__getitem__)
            if monotonic() - self._progress_at[slowest] < stalled_s:
                return False
            self._release(slowest)
            slowest.close()
        return True

    def _release(self, connection: HttpConnection) -> None:
        self._progress_at.pop(connection, None)
        self._size_bytes -= connection.response_bytes
        connection.response_bytes = 0


RESPONSES: web.AppKey[ResponseBudget] = web.AppKey("responses")


def _body_of(response: web.StreamResponse) -> bytes:
    body = getattr(response, "body", None)
    return body if isinstance(body, bytes) else b""
