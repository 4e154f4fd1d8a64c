"""The agent's end of a stream: buffers items and sends them to the reader with flow control.

Invariants: an item is kept until it has been read, and the generator waits while the window is
full. With a request ID the buffer is larger, and keeps read items while there is room, so that a
reader can resume. The outcome is sent after the last item.
"""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import Cancelled, Compacted, QuorateError, Timeout
from quorate.hosts.agents.messaging.reader import WINDOW_BYTES, WINDOW_PIECES
from quorate.hosts.model import envelope as wire
from quorate.hosts.model.message import Message, Origin

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.outbox import Outbox
    from quorate.hosts.model.context import AgentWorld
    from quorate.hosts.model.turn import Turn

KEPT_BYTES_MAX: Final = 1024 * 1024
"""The buffer limit of a stream with a request ID."""
AGAIN_S: Final = 0.05
PIECE_BYTES: Final = 64
"""The approximate overhead of one item."""


class Pieces:
    """The stream of one ask. As the message's `origin`, it sits between the turn and the caller."""

    def __init__(
        self, world: AgentWorld, outbox: Outbox, message: Message, *, limit_s: float, kept: bool
    ) -> None:
        """`limit_s` bounds the wait for the next item, and for the reader. 0 means no limit."""
        self._clock = world.group.clock.monotonic
        self._deadlines = world.group.deadlines
        self._loop = world.loop
        self._outbox = outbox
        self.message = message
        self.limit_s = limit_s
        self.kept = kept
        self._reader: Origin | None = None
        self._reader_id = 0
        self._rows: deque[bytes] = deque()
        self._bytes = 0
        self.count = 0
        """The number of items produced so far."""
        self._sent = 0
        self._read = 0
        self._again = False
        """Whether a resend of unsent items is scheduled."""
        self._room: asyncio.Future[None] | None = None
        self.end: tuple[bool, object, bool] | None = None
        """(ok, the answer or error, degraded), once the turn has ended."""
        self.until = 0.0
        """When the finished stream expires."""

    # --- the turn ---------------------------------------------------------------------------------

    async def put(self, piece: object, turn: Turn) -> None:
        """See `model.generators.Pieces`."""
        what = f"{turn.activation.name!r}, {turn.message.method}"
        body = wire.encode_answer(piece, what, wire.ORDINARY_BODY_BYTES_MAX)
        self.count += 1
        self._rows.append(body)
        self._bytes += len(body) + PIECE_BYTES
        self._send()
        if self.count % WINDOW_PIECES == 0:
            await asyncio.sleep(0)  # yield to other work
        self._forget_read()
        turn.until = 0.0
        while self._is_full:
            await self._wait_read()
        if self.limit_s:
            turn.until = self._clock() + self.limit_s

    @property
    def _is_full(self) -> bool:
        if self.kept:
            return self._bytes > KEPT_BYTES_MAX
        return len(self._rows) >= WINDOW_PIECES or self._bytes >= WINDOW_BYTES

    async def _wait_read(self) -> None:
        room = self._room = self._loop.create_future()
        bucket = None
        if self.limit_s:
            bucket = self._deadlines.add(self._clock() + self.limit_s, self)
        try:
            await room
        finally:
            self._room = None
            if bucket is not None:
                bucket.pop(self, None)

    def on_deadline(self, now: float) -> None:
        """Fail the stream because the reader did not make room in time."""
        if self._room is not None and not self._room.done():
            text = f"{self.message.method}: nobody read its stream for {self.limit_s:g} s"
            self._room.set_exception(Timeout(f"{text}; rolled back"))

    def answer(self, id_: int, ok: bool, value: object, degraded: bool) -> None:
        """Record the outcome of the turn, and send it after the last item. See `message.Origin`."""
        self.end = ok, value, degraded
        self._send()

    @property
    def host(self) -> str:
        """The host of the reader; see `message.Origin`."""
        return "" if self._reader is None else self._reader.host

    # --- the reader -------------------------------------------------------------------------------

    def attach(self, reader: Origin, id_: int, after: int) -> None:
        """Replace the reader, which resumes after `after` items. Raises `Compacted`."""
        first = self.count - len(self._rows) + 1
        if not first <= after + 1 <= self.count + 1:
            raise Compacted(
                f"{self.message.method}: cannot resume the stream after item {after}; only items "
                f"{first} to {self.count} are kept",
                first - 1,
            )
        if self._reader is not None:
            self._reader.answer(
                self._reader_id,
                False,
                Cancelled("another reader has taken over this stream"),
                False,
            )
        self._reader, self._reader_id = reader, id_
        self.message.id = id_
        self._sent = self._read = after
        self._send()

    def detach(self, error: QuorateError | None = None) -> None:
        """Disconnect the reader with `error`, or as cancelled. It may resume later."""
        reader, self._reader = self._reader, None
        if reader is not None:
            gone = Cancelled(f"{self.message.method}: its reader left; the stream continues")
            reader.answer(self._reader_id, False, error or gone, False)

    def is_read_by(self, host: str, id_: int) -> bool:
        """Return whether this ask is still waiting for items or for the outcome."""
        return self._reader is not None and (self._reader.host, self._reader_id) == (host, id_)

    def on_read(self, upto: int) -> None:
        """Record that the reader has read `upto` items."""
        self._read = max(self._read, min(upto, self._sent))
        self._forget_read()
        self._send()
        if self._room is not None and not self._room.done() and not self._is_full:
            self._room.set_result(None)

    def _forget_read(self) -> None:
        rows = self._rows
        while rows and self.count - len(rows) < self._read and (not self.kept or self._is_full):
            self._bytes -= len(rows.popleft()) + PIECE_BYTES

    def _send(self) -> None:
        """Send the items that fit in the window, and the outcome after the last item."""
        reader = self._reader
        if reader is None:
            return
        while self._sent < self.count and self._sent < self._read + WINDOW_PIECES:
            body = self._rows[self._sent - self.count]
            self._sent += 1
            piece = [wire.PIECE, self._reader_id, self._sent, body]
            self._outbox.add(reader.host, piece, partial(self._on_unsent, self._sent))
        if self.end is not None and self._sent == self.count:
            self._loop.call_soon(self._send_end)  # after it is known whether the items were sent

    def _on_unsent(self, number: int) -> None:
        """Schedule a resend, because the connection is full. If it broke, the reader leaves
        soon.
        """
        if number > self._sent:
            return  # already rewound for an earlier item
        self._sent = number - 1
        if not self._again:
            self._again = True
            self._loop.call_later(AGAIN_S, self._send_again)

    def _send_again(self) -> None:
        self._again = False
        self._send()

    def _send_end(self) -> None:
        reader = self._reader
        if reader is not None and self.end is not None and self._sent == self.count:
            self._reader = None
            reader.answer(self._reader_id, *self.end)

    # --- moving -----------------------------------------------------------------------------------

    def row(self) -> list[Any]:
        """Export a finished stream as plain values."""
        return [self.message.method, self.count, list(self._rows)]

    def restore(self, count: int, rows: list[bytes]) -> None:
        """Import a stream that `row` exported on another host."""
        self.count = count
        self._rows.extend(rows)
        self._bytes = sum(len(row) + PIECE_BYTES for row in rows)
        self.end = True, count, False
