"""The HTTP handlers that stream a run's steps and output as server-sent events."""

from __future__ import annotations

from collections.abc import AsyncGenerator

from aiohttp import web

from quorate.hosts.admin.events import event_text, last_number, piece_text, send_events
from quorate.hosts.admin.json_values import to_json
from quorate.hosts.api.call import Call
from quorate.hosts.api.runs import FollowPieces, FollowRun, described, find


async def watch(http: web.Request, call: Call, request: FollowRun) -> web.StreamResponse:
    after, run = last_number(http), await find(call, request)

    async def events() -> AsyncGenerator[str, None]:
        async for one in run.watch(after=after):
            error = None if one.error is None else str(one.error)
            step = {"step": one.step, "at": one.at, "value": to_json(one.value), "error": error}
            yield event_text("step", step, str(one.cursor))
        yield event_text("end", to_json(await described(run)))

    return await send_events(http, events(), "watching")


async def pieces(http: web.Request, call: Call, request: FollowPieces) -> web.StreamResponse:
    after, run = last_number(http), await find(call, request)
    stream = run.pieces(after=after, channel=request.channel)

    async def events() -> AsyncGenerator[str, None]:
        async for piece in stream:
            yield piece_text(piece, stream.cursor)
        yield event_text("end", to_json(await described(run)))

    return await send_events(http, events(), "reading")
