"""Streams server-sent events until they end or the client disconnects.

An idle stream gets keepalive comments. An error after the first byte is sent as a final `problem`
event.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import Any, cast

from aiohttp import web

from quorate.core.errors import Overloaded, QuorateError, UsageError
from quorate.hosts.admin.json_values import to_json
from quorate.hosts.admin.listener import visit_of
from quorate.hosts.admin.middleware import CLIENT_CONNECTIONS
from quorate.hosts.admin.parsing import is_number
from quorate.hosts.admin.problems import problem
from quorate.hosts.api.operation import EVENTS
from quorate.hosts.model.durable import TakenBack

CONTENT_TYPE = EVENTS
KEEPALIVE_S = 15.0
STREAMS_MAX = 256
OF_A_CLIENT = "from a client"
"""The name of tasks in `OPEN` that use a connection but do not count towards `STREAMS_MAX`."""

OPEN: web.AppKey[set[asyncio.Task[Any]]] = web.AppKey("streams")
WATCHING = "watching"
"""The greeting of endless streams, for which a stopping host does not wait."""
WATCHES: web.AppKey[set[asyncio.Future[None]]] = web.AppKey("watches")
"""Setting the result of one of these futures ends its stream cleanly."""


async def send_events(
    request: web.Request, events: AsyncGenerator[str, None], greeting: str, first_id: str = ""
) -> web.StreamResponse:
    """Send `first_id`, then `events` as formatted by `event_text`. Raises `Overloaded`."""
    async with aclosing(events):
        streams = request.app[OPEN]
        watches = sum(task.get_name() != OF_A_CLIENT for task in streams)
        if watches >= STREAMS_MAX or len(streams) >= request.app[CLIENT_CONNECTIONS].watches_max:
            raise Overloaded(f"{len(streams)} watches are open on this host already")
        response = web.StreamResponse(
            headers={
                "Content-Type": CONTENT_TYPE,
                "Cache-Control": "no-store",
                "X-Accel-Buffering": "no",
            }
        )
        visit = visit_of(request)
        if request.method == "HEAD" or visit is None:
            return response
        gone = visit.gone = asyncio.get_running_loop().create_future()
        head = f": {greeting}\n" + (f"id: {first_id}\n\n" if first_id else "\n")
        task = cast("asyncio.Task[Any]", asyncio.current_task())
        streams.add(task)
        if greeting == WATCHING:
            request.app[WATCHES].add(gone)
        try:
            with suppress(ConnectionError):
                await response.prepare(request)
                await response.write(head.encode())
                await _send(response, events, gone)
        finally:
            streams.discard(task)
            request.app[WATCHES].discard(gone)
        return response


async def _send(
    response: web.StreamResponse, events: AsyncGenerator[str, None], gone: asyncio.Future[Any]
) -> None:
    waiting = asyncio.ensure_future(anext(events))
    try:
        while True:
            done, _ = await asyncio.wait(
                [waiting, gone], timeout=KEEPALIVE_S, return_when=asyncio.FIRST_COMPLETED
            )
            if gone.done():
                return
            if not done:
                await response.write(b": still here\n\n")
                continue
            text = waiting.result()
            waiting = asyncio.ensure_future(anext(events))
            await response.write(text.encode("utf-8", "backslashreplace"))
    except StopAsyncIteration:
        return
    except QuorateError as error:
        text = event_text("problem", problem(error))
        await response.write(text.encode("utf-8", "backslashreplace"))
    finally:
        waiting.cancel()
        with suppress(asyncio.CancelledError, StopAsyncIteration, QuorateError):
            await waiting


def event_text(kind: str, data: Any, id_: str = "") -> str:
    """Format one event, with `data` as JSON."""
    head = f"id: {id_}\n" if id_ else ""
    return f"{head}event: {kind}\ndata: {json.dumps(data, ensure_ascii=False)}\n\n"


def piece_text(piece: Any, number: int) -> str:
    """Format one item of an agent's or a run's stream."""
    if isinstance(piece, TakenBack):
        return event_text("taken-back", {"pieces": piece.pieces}, str(number))
    return event_text("piece", to_json(piece), str(number))


def last_number(request: web.Request) -> int:
    """Return a numeric `Last-Event-ID`, or 0 if it is absent. Raises `UsageError`."""
    last_id = request.headers.get("Last-Event-ID") or "0"
    if not is_number(last_id):
        raise UsageError(
            f"Last-Event-ID {last_id!r:.60}: expected the ID of an event of this stream"
        )
    return int(last_id)
