"""Tells a page when its chat has changed, as server-sent events.

The web process does the waiting, because a call that waited in the chat would delay its moves.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import nullcontext, suppress
from typing import Any, Final

from quorate.core.errors import AgentNotFound, QuorateError
from quorate.core.group.group import Group
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.hosts.agents.messaging.proxy import without_start
from quorate.hosts.ai.chat import Chat
from quorate.hosts.ai.public_errors import log

RESPONSE_S: Final = 5.0
"""The length of a response, after which `EventSource` reconnects. A web server waits for open
responses before it stops its host, and an ASGI application cannot tell that it is waiting."""
POLL_S: Final = 1.0
"""The interval between checks while a run is open, because its progress sends no notification."""
CHECK_GAP_S: Final = 0.1
"""The least time between two checks."""


async def changes(chat: Chat, runs: Any, seen: str) -> AsyncIterator[str]:
    """Yield an event whenever the chat's version differs from the last one, at first `seen`."""
    transport: object = getattr(runs, "_group", None)
    group = transport if isinstance(transport, Group) else None  # a client has no copy of the state
    deadline = asyncio.get_running_loop().time() + RESPONSE_S
    yield "retry: 250\n\n"
    with suppress(TimeoutError):
        while True:
            async with asyncio.timeout(deadline - asyncio.get_running_loop().time()):
                seen = await _next_version(without_start(chat) or chat, group, seen)
            yield f"id: {seen}\ndata: {seen}\n\n"


async def _next_version(chat: Chat, group: Group | None, seen: str) -> str:
    prefix = f"{chat.name}*"
    while True:
        with group.subscriptions.under("kv", prefix, OPEN_RUNS) if group else nullcontext() as runs:
            try:
                version = await chat.read_page_version()
            except AgentNotFound:
                version = "none"
            except QuorateError as error:  # the next response retries
                log.warning("cannot follow chat %r: %r", chat.name, error)
                version = await asyncio.sleep(RESPONSE_S, seen)
            if version != seen:
                return version
            # Without an open run, only a cut, a load or a deletion can change the chat. The next
            # response notices those.
            is_idle = group and not any(group.machine.kv_rows(prefix, OPEN_RUNS, step=1))
            with suppress(TimeoutError):
                woken = runs.wait() if runs else asyncio.Event().wait()
                await asyncio.wait_for(woken, None if is_idle else POLL_S)
        await asyncio.sleep(CHECK_GAP_S)
