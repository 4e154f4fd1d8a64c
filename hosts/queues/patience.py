"""For workers, who have no deadline: an election or a cut is waited out."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from quorate.core.errors import RemovedFromCluster, Stopped, StorageFailed, Unavailable

AGAIN_S: Final = 0.1


async def patiently(attempt: Callable[[], Awaitable[object]]) -> None:
    """Until the group has answered, or this process leaves it."""
    while True:
        try:
            await attempt()
            return
        except (Stopped, StorageFailed, RemovedFromCluster):
            raise
        except Unavailable:
            await asyncio.sleep(AGAIN_S)
