"""The HTTP handler of a call to an agent, which may respond with server-sent events.

A streamed result is sent as events if the client accepts them. An event's ID is the number of items
so far. An error before the first item is reported with its HTTP status.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

from aiohttp import web

from quorate.core.errors import UsageError
from quorate.hosts.admin.events import event_text, last_number, piece_text, send_events
from quorate.hosts.admin.json_values import to_json
from quorate.hosts.admin.parsing import wants_events
from quorate.hosts.admin.responses import ok
from quorate.hosts.api import agents
from quorate.hosts.api.call import Call

END = object()
"""Marks the end of a stream."""


async def call_agent(
    http: web.Request, call: Call, request: agents.CallAgent
) -> web.StreamResponse:
    if request.tell or not wants_events(http):
        answer = await agents.ask_or_tell(call, request)
        return ok({"answer": to_json(answer)}, status=202 if request.tell else 200)
    after = last_number(http)
    has_timeout = "timeout" in http.query or "Request-Timeout" in http.headers
    pieces = _pieces(call, request, after, call.timeout if has_timeout else None)
    first = await anext(pieces, END)
    return await send_events(http, _events(first, pieces, after), "reading")


async def _pieces(
    call: Call, request: agents.CallAgent, after: int, timeout: float | None
) -> AsyncGenerator[Any, None]:
    """Yield the result's items. `timeout` applies to each; None uses the method's own."""
    proxy = agents.proxy_for(call.host, request.name, request.method).options(
        timeout=timeout,
        consistency=request.consistency,
        request_id=call.request_id,
        after=after or None,
    )
    stream = agents.invoke(proxy, request.method, request.args, request.kwargs)
    if not hasattr(stream, "__anext__"):
        stream.close()
        raise UsageError(f"{request.method!r} returns a single result and cannot be streamed")
    async with aclosing(stream):
        async for piece in stream:
            yield piece


async def _events(
    piece: Any, pieces: AsyncGenerator[Any, None], after: int
) -> AsyncGenerator[str, None]:
    async with aclosing(pieces):
        while piece is not END:
            after += 1
            yield piece_text(piece, after)
            piece = await anext(pieces, END)
        yield event_text("end", {"pieces": after})
