"""Implements a client's watches, streams and waits, which have no deadline and survive failover.

The host sends (value, cursor) pairs. After a reconnect, the client asks the next host for
everything after the last cursor that it read. An error of the watched object arrives as a value, to
distinguish it from a connection error.
"""

import asyncio
from contextlib import suppress
from typing import Any, Self

from quorate.core.calls.retry import Backoff
from quorate.core.errors import Compacted, QuorateError, Unavailable
from quorate.hosts.client.connection import AGAIN_S, NEW_GROUP, ClusterLink
from quorate.hosts.client.pending_call import PendingCall


class RemoteStream:
    """An async iterator over a remote stream. Garbage collection of it cancels the stream.

    Once the client has found a new group, the iterator raises `Compacted` until `resume` is called.
    """

    def __init__(self, link: ClusterLink, name: str, *args: Any, cursor: int = 0) -> None:
        self._link = link
        self._name = name
        self._args = args
        self._exchange: PendingCall | None = None
        self.cursor: int = cursor
        self._group_changes = link.group_changes

    @property
    def is_outdated(self) -> bool:
        """Whether the cursor belongs to a former group."""
        return self._exchange is None and self._group_changes != self._link.group_changes

    def resume(self, cursor: Any) -> None:
        """Continue in the new group at `cursor`."""
        self.cursor, self._group_changes = cursor, self._link.group_changes

    def begin(self) -> None:
        """Ask the host now instead of at the first read, which reports any error."""
        if self._exchange is None and not self.is_outdated:
            with suppress(QuorateError):
                self._exchange = self._ask()

    def _ask(self) -> PendingCall:
        made = self._link.make(self._name, self._link.timeout_s, lasts=True)
        return self._link.send(made, (*self._args, self.cursor))

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        link = self._link
        while True:
            link.check()
            if self.is_outdated:
                raise Compacted(
                    f"{self._name}: {NEW_GROUP}, so what was delivered may no longer exist: read "
                    "the present state and watch from there",
                    link.first_revision + 1,
                )
            self._exchange = self._exchange or self._ask()
            try:
                value, self.cursor = await self._exchange.next()
            except Unavailable:
                self._exchange = None
                await asyncio.sleep(AGAIN_S)
                continue
            if isinstance(value, QuorateError):
                raise value
            return value

    def __del__(self) -> None:
        if self._exchange is not None and not self._exchange.is_over:
            with suppress(RuntimeError):  # the loop is closed
                self._link.loop.call_soon_threadsafe(self._exchange.cancel)


async def wait_for(link: ClusterLink, name: str, *args: Any) -> Any:
    """Return the answer to a read-only call, retrying on any host for as long as necessary."""
    while True:
        exchange = link.send(link.make(name, link.timeout_s, lasts=True), args)
        async with Backoff(AGAIN_S):
            try:
                return await exchange.answer
            finally:
                exchange.cancel()
