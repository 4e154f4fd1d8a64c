"""Holds back what an agent's turn sends until the writes that it may have read are committed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from copy import copy

from quorate.core.errors import QuorateError


class OutputGate:
    """A pending commit, as the code that runs ahead of it sees it."""

    error: QuorateError | None = None
    """Set if the commit has failed. What the gate held back must then not be sent."""
    has_running_turn = False
    """Whether a turn runs behind the gate. Unrelated tasks may inherit a turn's context, so a
    failed gate refuses new writes only for that long."""

    def __init__(self) -> None:
        self.sealed = asyncio.Event()
        """Setting it starts the commit, which then takes no more writes."""
        self.ended = asyncio.Event()
        self.on_ended: list[Callable[[], object]] = []

    async def flush(self) -> None:
        """Start the commit now, and wait until it has succeeded or failed."""
        self.sealed.set()
        await self.ended.wait()

    async def enter(self) -> None:
        """Like `flush`, but raise `NotCommitted` if the commit fails."""
        if self.has_running_turn or not self.ended.is_set():
            await self.flush()
            if self.error is not None:
                raise copy(self.error)
