"""/v1/watch: streams the changes under a prefix in order, without duplicates or gaps.

An event's ID is `revision.position`, where the position counts the events of that revision under
the prefix. A client that reconnects with `Last-Event-ID` resumes right after that event, even in
the middle of a revision. If the history it needs is gone, it gets one `problem` event and the
stream ends. A stream starts with a bare ID, and an idle stream sends more of them, so a client that
has seen no event also resumes at the right place.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import suppress
from typing import TYPE_CHECKING

from aiohttp import web

from quorate.core.errors import Compacted, Unavailable, UsageError
from quorate.hosts.admin import parsing
from quorate.hosts.admin.events import event_text, send_events
from quorate.hosts.admin.json_values import to_json
from quorate.hosts.api.call import Call
from quorate.hosts.api.fields import plain
from quorate.hosts.api.kv import Change, WatchKeys

if TYPE_CHECKING:
    from quorate.hosts.host import Host

CATCH_UP_S = 0.5
QUIET_S = 10.0
"""An idle watch gets its cursor this often, so that it can resume after compaction."""


def resume_point(last_id: str | None, from_revision: int | None) -> tuple[int | None, int]:
    """Return (start revision, events of it to skip). `Last-Event-ID` overrides `from_revision`."""
    if not last_id:
        return from_revision, 0
    revision, _, position = last_id.partition(".")
    if not (parsing.is_number(revision) and parsing.is_number(position)):
        raise UsageError(
            f"Last-Event-ID {last_id!r:.60}: expected the ID of an event of this stream"
        )
    return int(revision), int(position)


async def watch(http: web.Request, call: Call, request: WatchKeys) -> web.StreamResponse:
    start, skip = resume_point(request.last_event_id, request.from_revision)
    start = call.host.machine.revision + 1 if start is None else start
    seen = (start if skip else start - 1) if request.last_event_id else 0
    events = _events(call.host, request.prefix, seen, start, skip)
    return await send_events(http, events, "watching", f"{start}.{skip}")


async def _catch_up(host: Host, seen: int) -> None:
    """Wait for this host to reach revision `seen`. Raises `Compacted` if the group never did."""
    while host.machine.revision < seen:
        with suppress(Unavailable):
            await host.kv.get_record("any key", level="linearizable", timeout=CATCH_UP_S)
            if (revision := host.machine.revision) < seen:
                raise Compacted(
                    f"Last-Event-ID names revision {seen}, but the cluster is at {revision}: "
                    "it was wiped or replaced. Read the present state and watch from there"
                )
            return
        await asyncio.sleep(CATCH_UP_S)


async def _events(
    host: Host, prefix: str, seen: int, start: int, skip: int
) -> AsyncGenerator[str, None]:
    """Yield the text of each event from revision `start`, except its first `skip` events."""
    await _catch_up(host, seen)
    changes = host.kv.watch(prefix, from_revision=start)
    revision, position, resume_at = start, 0, start
    while True:
        try:
            async with asyncio.timeout(QUIET_S):
                event = await anext(changes)
        except TimeoutError:
            if changes.cursor > resume_at:
                resume_at = changes.cursor
                yield f"id: {resume_at}.0\n\n"
            continue
        position = position + 1 if event.revision == revision else 1
        revision, resume_at = event.revision, event.revision + 1
        if revision != start or position > skip:
            change = Change(event.key, revision, version=event.version)
            if event.kind != "delete":
                change.value = event.value
            yield event_text(event.kind, to_json(plain(change)), f"{revision}.{position}")
