"""Walks through many rows of a host's state without blocking its event loop."""

import asyncio
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine
    from quorate.core.machine.records import KvRecord


async def key_pages(
    machine: Machine, ns: str, prefix: str, size: int, pause_s: float = 0
) -> AsyncIterator[list[KvRecord]]:
    """Yield the rows under a prefix, and pause after each full page. Rows may change meanwhile."""
    start = ""
    while page := machine.kv_range(prefix=prefix, start=start, ns=ns, limit=size):
        yield page
        if len(page) < size:
            return
        start = page[-1].key + "\0"
        await asyncio.sleep(pause_s)
