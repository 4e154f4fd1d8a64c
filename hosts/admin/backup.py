"""/v1/backup: streams a backup of the whole cluster while it is being made.

Once the response has started, its status cannot change. The reader detects a failure from the last
part, which gives the reason, or from a missing end.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import Any, cast

from aiohttp import web

from quorate.core.errors import QuorateError
from quorate.hosts.admin import events
from quorate.hosts.api.call import Call
from quorate.hosts.api.fields import Empty
from quorate.hosts.backup.create import Making

log = logging.getLogger("quorate.admin")

SIZE_HEADER = "Quorate-Backup-Bytes"


async def make(http: web.Request, call: Call, request: Empty) -> web.StreamResponse:
    call.host.check()
    task = cast("asyncio.Task[Any]", asyncio.current_task())
    streams = http.app[events.OPEN]  # Cancelled when the server closes.
    streams.add(task)
    try:
        async with Making(call.host.runtime, call.timeout) as backup:
            response = web.StreamResponse(
                headers={
                    "Content-Type": "application/octet-stream",
                    "Cache-Control": "no-store",
                    SIZE_HEADER: str(backup.size_bytes),
                }
            )
            await response.prepare(http)
            with suppress(ConnectionError):
                try:
                    async for data in backup.frames():
                        await response.write(data)
                except QuorateError as error:
                    log.error("a backup was not finished: %s", error)
                await response.write_eof()
            return response
    finally:
        streams.discard(task)
