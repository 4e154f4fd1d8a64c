"""/v1/client: the WebSocket of one client. IO only.

The law of this file: it stands behind the gate like every operation, and counts among the watches.
Who says nothing, or something that is no frame, is dropped with all that was kept for it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final, cast

from aiohttp import WSMsgType, web

from quorate.core.errors import Forbidden, Overloaded, QuorateError, UsageError
from quorate.hosts.admin import events
from quorate.hosts.admin.asked import only, port_of
from quorate.hosts.admin.gate import GUESTS, ROLE
from quorate.hosts.admin.operation import Operation
from quorate.hosts.admin.port import ClientDesk
from quorate.hosts.admin.trace import TRACE
from quorate.hosts.client import frames

SILENT_S: Final = 60.0
FRAMES_AT_ONCE: Final = 64
"""Then the host's other work has its turn."""


async def serve(request: web.Request) -> web.StreamResponse:
    only(request)
    ws = web.WebSocketResponse(
        protocols=(frames.PROTOCOL,),
        max_msg_size=frames.FRAME_BYTES_MAX,
        receive_timeout=SILENT_S,
        compress=False,
    )
    if ws.can_prepare(request).protocol is None:
        raise UsageError(
            f"this is for quorate.connect(): a WebSocket that speaks {frames.PROTOCOL}"
        )
    streams, trace = request.app[events.OPEN], request.app[TRACE]
    if len(streams) >= request.app[GUESTS].watches_max:
        raise Overloaded(f"{len(streams)} clients and watches are on this host already")

    def on_order(name: str, end: str) -> None:
        if end == Forbidden.__name__:
            trace.refused(request, f"a client's {name} with the token of {request[ROLE]}")
        else:
            trace.order(request, f"a client's {name}", end)

    desk = port_of(request).desk(request[ROLE], on_order)
    task = cast("asyncio.Task[Any]", asyncio.current_task())
    saying = asyncio.create_task(_say(ws, desk), name="to a client")
    task.set_name(events.OF_A_CLIENT)
    streams.add(task)
    try:
        with suppress(OSError):  # silence is one
            await ws.prepare(request)
            await _hear(ws, desk)
    except QuorateError as error:
        trace.refused(request, str(error))
    finally:
        streams.discard(task)
        saying.cancel()
        if request.transport is not None:
            request.transport.abort()  # closing would wait for who does not read
        await desk.close()
    return ws


async def _hear(ws: web.WebSocketResponse, desk: ClientDesk) -> None:
    while True:
        for _ in range(FRAMES_AT_ONCE):
            message = await ws.receive()
            if message.type not in (WSMsgType.BINARY, WSMsgType.TEXT):
                return
            desk.on_frame(message.data)
        await asyncio.sleep(0)


async def _say(ws: web.WebSocketResponse, desk: ClientDesk) -> None:
    with suppress(OSError):
        while True:
            await ws.send_bytes(await desk.next_frame())


OPERATIONS = (
    Operation(
        "GET",
        frames.PATH,
        serve,
        "The WebSocket of `quorate.connect`",
        answer="application/cbor",
        stream=True,
        statuses=(101,),
    ),
)
