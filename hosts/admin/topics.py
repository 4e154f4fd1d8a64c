"""Streams a topic's messages as server-sent events. An event's ID is its cursor."""

from __future__ import annotations

from collections.abc import AsyncGenerator

from aiohttp import web

from quorate.hosts.admin.events import event_text, send_events
from quorate.hosts.admin.json_values import to_json
from quorate.hosts.api.call import Call
from quorate.hosts.api.topics import WatchTopic, shown


async def watch(http: web.Request, call: Call, request: WatchTopic) -> web.StreamResponse:
    after = request.last_event or request.after
    messages = call.host.topic(request.name).watch(request.pattern, after=after)

    async def events() -> AsyncGenerator[str, None]:
        yield event_text("begin", {}, messages.cursor)
        async for message in messages:
            fields = {**shown(message, messages.cursor), "value": to_json(message.value)}
            yield event_text("message", fields, messages.cursor)

    return await send_events(http, events(), "watching")
