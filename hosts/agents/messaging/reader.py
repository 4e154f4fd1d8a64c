"""The caller's end of a stream: delivers the items in order, and then the outcome.

Invariants: each item is delivered once and in order. The reader reports its progress, and the
sender stays at most one window ahead. The outcome carries the item count, so a missing item is
detected. With a request ID, a broken stream resumes after the last item read.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from quorate.core import codec
from quorate.core.errors import Compacted, Timeout, Unavailable
from quorate.core.retry import OutcomeTracker
from quorate.hosts.agents.messaging.call import Caller, Sent
from quorate.hosts.model import envelope as wire
from quorate.hosts.model.signatures import Signature

WINDOW_PIECES: Final = 64
"""The maximum number of items that are in flight or unread."""
WINDOW_BYTES: Final = 256 * 1024
"""The maximum size of those items. One item may exceed it."""
AGAIN_S: Final = 0.05


class StreamAsk(Sent):
    """An ask with a streamed reply. `cursor` is the number of items read from the whole stream."""

    __slots__ = (
        "_came",
        "_pieces",
        "_read_bytes",
        "_told",
        "_wake",
        "cursor",
        "signature",
        "wait_s",
    )

    def __init__(
        self, caller: Caller, target: str, kind: str, method: str, options: dict[str, Any] | None
    ) -> None:
        super().__init__(caller, target, kind, method, options)
        self.stops = True
        after: int = (self.options or {})["stream"]
        self.cursor = self._came = self._told = after
        self._pieces: deque[bytes] = deque()
        self._read_bytes = 0
        """The bytes read since the last progress report."""
        self._wake: asyncio.Future[None] | None = None
        self.signature: Signature | None = None
        """Converts the items, if the caller knows their type."""
        self.wait_s = 0.0
        """How long to wait for the next item."""

    # --- receiving --------------------------------------------------------------------------------

    def take(self, number: int, body: bytes) -> None:
        """Accept the next item. An item after a gap is dropped, because `Pieces` resends it."""
        if number == self._came + 1 and not self.ended:
            self._came = number
            self._pieces.append(body)
            self._on_notification()

    def end(self, ok: bool, value: object) -> None:
        """See `Message.end`."""
        super().end(ok, value)
        self._on_notification()

    def _on_notification(self) -> None:
        if self._wake is not None and not self._wake.done():
            self._wake.set_result(None)

    def allow(self, timeout_s: float) -> None:
        """Set the time between items to the timeout that the method declares."""
        self.wait_s = timeout_s
        super().allow(timeout_s)

    def on_deadline(self, now: float) -> None:
        """Time out only if the reader is currently waiting for an item."""
        if self._wake is not None:
            super().on_deadline(now)
        else:
            self.bucket = None

    # --- reading ----------------------------------------------------------------------------------

    async def next(self) -> Any:
        """Return the next item. Raises `StopAsyncIteration` at the end, or the stream's error."""
        while not self._pieces:
            assert self.future is not None
            if self.future.done():
                self._check_complete(self.future.result())
                raise StopAsyncIteration
            self.caller.put_off(self, self.wait_s)
            self._wake = self.future.get_loop().create_future()
            try:
                await self._wake
            finally:
                self._wake = None
        body = self._pieces.popleft()
        self.cursor += 1
        self._read_bytes += len(body)
        if (
            self.cursor - self._told >= WINDOW_PIECES // 2 or self._read_bytes >= WINDOW_BYTES // 2
        ) and not self.ended:
            self._told, self._read_bytes = self.cursor, 0
            self.caller.tell_host_of(self, [wire.READ, self.id, self.cursor])
        piece = codec.decode_value(body)
        return piece if self.signature is None else self.signature.made(piece)

    def _check_complete(self, count: object) -> None:
        if count != self.cursor:
            raise Compacted(
                f"{self._what}: the stream had {count} items, but those after {self.cursor} are "
                "no longer kept"
            )

    def leave(self, why: str) -> None:
        """Stop the stream because its reader has left."""
        if not self.ended:
            self.caller.stop_turn(self, why)

    @property
    def _what(self) -> str:
        return f"agent {self.target!r}, {self.method}"


class Stream:
    """A stream that may span several asks. `ask(after)` requests the items after the first
    `after`.
    """

    __slots__ = ("_again", "_ask", "_message", "_outcome")

    def __init__(self, ask: Callable[[int], StreamAsk], *, after: int, again: bool) -> None:
        """`again` is true if the stream has a request ID, and so can be resumed."""
        self._ask = ask
        self._again = again
        self._message = ask(after)
        self._outcome = OutcomeTracker(converts=True)

    @property
    def cursor(self) -> int:
        """The number of items read from the whole stream."""
        return self._message.cursor

    async def next(self) -> Any:
        """Return the next item. Raises `StopAsyncIteration` at the end."""
        now = asyncio.get_running_loop().time
        broke, until = None, 0.0
        with self._outcome:
            while True:
                message = self._message
                try:
                    return await message.next()
                except Compacted as error:  # the agent's new host does not have the items
                    raise broke or error from None
                except Unavailable as error:
                    if broke is None:
                        broke, until = error, now() + message.wait_s
                    if not self._again or isinstance(error, Timeout) or now() >= until:
                        raise
                    self._outcome.record(error)
                    await asyncio.sleep(AGAIN_S)
                    self._message = self._ask(message.cursor)
                except asyncio.CancelledError:
                    await self.close()
                    raise

    async def close(self) -> None:
        """Stop reading, and wait up to a second for the turn to end."""
        message = self._message
        if not message.ended:
            message.leave("its reader left")
            assert message.future is not None
            await asyncio.wait([message.future])

    def drop(self) -> None:
        """Stop a stream that is no longer referenced. Safe to call from any thread."""
        message = self._message
        if message.ended or message.future is None:
            return
        loop = message.future.get_loop()
        here = None
        with suppress(RuntimeError):  # no loop runs on this thread
            here = asyncio.get_running_loop()
        with suppress(RuntimeError):  # the loop is closed
            later = loop.call_soon if here is loop else loop.call_soon_threadsafe
            later(message.leave, "its reader left")
