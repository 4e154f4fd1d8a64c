"""Wakes a log's watchers when a key under the log's prefix changes on this host.

A wake-up carries no data, and is not lost if it occurs between a read and the next wait.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from quorate.consistency.events.log_storage import LogStorage
from quorate.core.system.tasks import cancel_and_wait

POLL_S = 0.25
"""A host is not told of changes to keys that it does not own, so it asks this often."""
RECHECK_S = 5.0
"""A host that owns every key may stop owning them during a wait."""


class ChangeNotifier(asyncio.Event):
    """Signals changes under one prefix in this host's replica."""

    def __init__(self, storage: LogStorage, prefix: str) -> None:
        super().__init__()
        self._storage = storage
        self._prefix = prefix

    def __enter__(self) -> ChangeNotifier:
        self._cancel = self._storage.on_change(self._prefix, lambda store, key: self.set())
        return self

    def __exit__(self, *_: object) -> None:
        self._cancel()

    async def wait_or(self, other: Callable[[], Awaitable[None]]) -> None:
        """Wait for a change, for `other()`, or for the polling interval."""
        timeout_s = RECHECK_S if self._storage.is_whole() else POLL_S
        both: list[asyncio.Future[Any]] = [
            asyncio.ensure_future(self.wait()),
            asyncio.ensure_future(other()),
        ]
        try:
            done, _ = await asyncio.wait(
                both, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED
            )
            if not done:
                self.set()
        finally:
            await cancel_and_wait(both)
