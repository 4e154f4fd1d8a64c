"""Flushes, which confirm that none of this host's messages to an agent are still in flight.

A flush follows earlier messages along their route. Every host on that route answers it, up to the
agent's current host. Each earlier message has then arrived or been returned. If a flush times out,
messages may still be in flight.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from quorate.core.system.tasks import resolve
from quorate.hosts.agents.messaging.envelope_batcher import EnvelopeBatcher
from quorate.hosts.agents.model import envelope as wire

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

FLUSH_TIMEOUT_S: Final = 1.0
FORWARDED_TIMEOUT_S: Final = 25.0
"""The limit for a flush that may be travelling behind a large forwarded mailbox. The tells that
wait for the flush must not expire meanwhile."""


@dataclass(eq=False, repr=False, slots=True)
class _Flush:
    waiter: asyncio.Future[bool]
    answers: set[int] = field(default_factory=set)
    """The hop numbers that have answered. The first host is 0."""
    hops: int = -1
    """The hop number of the last host on the route, or -1 while it is unknown."""


class Flushes:
    """The flushes that one host is waiting for."""

    def __init__(self, context: AgentContext, envelopes: EnvelopeBatcher) -> None:
        self._context = context
        self._envelopes = envelopes
        self._waiting: dict[int, _Flush] = {}
        self._token = context.group.rng.getrandbits(40) << 20

    async def ask(self, target: str, host: str, keeps_waiting: Callable[[str], bool]) -> bool:
        """Return whether `host`, and each host that it forwards to, confirmed the flush.

        The wait is extended while `keeps_waiting(host)` is true.
        """
        context = self._context
        if not context.reaches(host):
            return False
        self._token += 1
        token = self._token
        flush = self._waiting[token] = _Flush(context.loop.create_future())
        parts = [wire.FLUSH, token, target, context.host_id, 0, 0]
        until = context.group.clock.monotonic() + FORWARDED_TIMEOUT_S
        try:
            while True:
                # It is repeated, because a connection on its route may have broken meanwhile.
                self._envelopes.add(host, parts, lambda: self._end(token, False))
                await asyncio.wait([flush.waiter], timeout=FLUSH_TIMEOUT_S)
                if flush.waiter.done():
                    return flush.waiter.result()
                if not keeps_waiting(host) or context.group.clock.monotonic() >= until:
                    return False
        finally:
            self._waiting.pop(token, None)

    def on_flushed(self, token: int, hops: int, last: bool) -> None:
        """Record the answer of one host on the route."""
        flush = self._waiting.get(token)
        if flush is None:
            return
        flush.answers.add(hops)
        if last:
            flush.hops = hops
        if len(flush.answers) == flush.hops + 1:
            self._end(token, True)

    def open(self, target: str, host: str, upto: int) -> None:
        """Tell `host` to accept messages again: the sender has all returned ones up to `upto`."""
        parts = [wire.OPEN, target, self._context.host_id, 0, 0, upto]
        if host == self._context.host_id:
            # Local streams are delivered at once. They would overtake a queued envelope, and be
            # returned again.
            self._envelopes.to_self(parts)
        else:
            self._envelopes.add(host, parts)

    def _end(self, token: int, answered: bool) -> None:
        if (flush := self._waiting.pop(token, None)) is not None:
            resolve(flush.waiter, answered)

    def stop(self) -> None:
        """End all pending flushes as unanswered."""
        for token in list(self._waiting):
            self._end(token, False)
