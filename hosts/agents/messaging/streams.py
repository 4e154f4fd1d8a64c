"""Tracks the streams of this host's agents and their readers.

A stream without a request ID ends with its reader. A stream with a request ID belongs to the agent:
any caller with that ID can resume it, even after a move, until `KEPT_S` after its end. If `retry=`
generated the ID, the stream outlives a lost connection, but not a reader that gives up.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.retry import OutcomeTracker
from quorate.core.errors import (
    Cancelled,
    Compacted,
    OutcomeUnknown,
    QuorateError,
    Timeout,
    Unavailable,
    UsageError,
)
from quorate.core.group.fingerprints import reuse_error
from quorate.core.group.rpc import Reply
from quorate.core.machine.request_ids import is_repeat
from quorate.core.overload_errors import is_plain_timeout
from quorate.core.system.tasks import resolve
from quorate.core.values import codec
from quorate.hosts.agents.messaging.outgoing_message import Caller, OutgoingMessage
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.generators import STREAM
from quorate.hosts.agents.model.message import Message, Origin
from quorate.hosts.agents.model.signatures import Signature, read_answer
from quorate.hosts.agents.state.deduplication import call_fingerprint

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.envelope_batcher import EnvelopeBatcher
    from quorate.hosts.agents.model.classes import Method
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.turn import Turn


# --------------------------------------------------------------------------------------------------
# The caller's end of a stream: delivers the items in order, and then the outcome.
#
# Invariants: each item is delivered once and in order. The reader reports its progress, and the
# sender stays at most one window ahead. The outcome carries the item count, so a missing item is
# detected. With a request ID, a broken stream resumes after the last item read.

WINDOW_PIECES: Final = 64
"""The maximum number of items that are in flight or unread."""
WINDOW_BYTES: Final = 256 * 1024
"""The maximum size of those items. One item may exceed it."""
AGAIN_S: Final = 0.05
LEFT_EARLY: Final = "its reader stopped before the last item"


class StreamAsk(OutgoingMessage):
    """An ask with a streamed reply. `cursor` is the number of items read from the whole stream."""

    __slots__ = (
        "_acknowledged",
        "_came",
        "_pieces",
        "_read_bytes",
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
        self.cursor = self._came = self._acknowledged = after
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
        """Accept the next item. An item after a gap is dropped, because the writer resends it."""
        if number == self._came + 1 and not self.ended:
            self._came = number
            self._pieces.append(body)
            resolve(self._wake)

    def end(self, ok: bool, value: object) -> None:
        """See `Message.end`."""
        super().end(ok, value)
        resolve(self._wake)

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
            self.cursor - self._acknowledged >= WINDOW_PIECES // 2
            or self._read_bytes >= WINDOW_BYTES // 2
        ) and not self.ended:
            self._acknowledged = self.cursor
            self._read_bytes = 0
            self.caller.tell_host_of(self, [wire.READ, self.id, self.cursor])
        return read_answer(self.signature, codec.decode_with_bytes(body))

    def _check_complete(self, count: object) -> None:
        if count != self.cursor:
            raise Compacted(
                f"{self.label}: the stream had {count} items, but those "
                f"after {self.cursor} are no longer kept"
            )

    def leave(self, why: str) -> None:
        """Stop reading, because the reader has left or lost its connection."""
        if not self.ended:
            self.caller.stop_turn(
                self, LEFT_EARLY if self._pieces and why == wire.READER_LEFT else why
            )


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
        broke = None
        until = 0.0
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
                    if not self._again or is_plain_timeout(error) or now() >= until:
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
            message.leave(wire.READER_LEFT)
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
            later(message.leave, wire.READER_LEFT)


# --------------------------------------------------------------------------------------------------
# The agent's end of a stream: buffers items and sends them to the reader with flow control.
#
# Invariants: an item is kept until it has been read, and the generator waits while the window is
# full. With a request ID the buffer is larger, and keeps read items while there is room, so that a
# reader can resume. The outcome is sent after the last item.

RESUME_BYTES_MAX: Final = 1024 * 1024
"""The buffer limit of a stream with a request ID."""
RESEND_S: Final = 0.05
PIECE_BYTES: Final = 64
"""The approximate overhead of one item."""
FINISH_S: Final = 30.0
"""How long a generator without a time limit may go on after its reader has left."""
TAKEN_OVER: Final = "another reader has taken over this stream"


class StreamWriter:
    """The stream of one ask. As the message's `origin`, it sits between the turn and the caller."""

    def __init__(
        self,
        context: AgentContext,
        envelopes: EnvelopeBatcher,
        owner: Activation | None,
        message: Message,
        *,
        limit_s: float,
        kept: bool,
    ) -> None:
        """`limit_s` bounds the wait for the next item, and for the reader. 0 means no limit."""
        self._clock = context.group.clock.monotonic
        self._deadlines = context.group.deadlines
        self._loop = context.loop
        self._envelopes = envelopes
        self.owner = owner
        """The activation that runs the turn, or None if the items came from another host."""
        self.message = message
        self.limit_s = limit_s
        self.kept = kept
        self.fingerprint = b""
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
        self._stop_turn: Callable[[], None] | None = None
        """Set if the reader has left. The turn is stopped if it turns out to have another item."""
        self.end: tuple[bool, object, int] | None = None
        """(ok, the answer or error, flags), once the turn has ended."""
        self.until = 0.0
        """When the finished stream expires."""

    # --- the turn ---------------------------------------------------------------------------------

    async def put(self, piece: object, turn: Turn) -> None:
        """See `model.generators.StreamChannel`."""
        if self._stop_turn is not None:
            self._stop_turn()
            await asyncio.sleep(0)  # takes the cancellation
        what = f"{turn.activation.name!r}, {turn.message.method}"
        body = wire.encode_within(piece, f"{what}: the result", wire.ITEM_BYTES_MAX)
        self.count += 1
        self._rows.append(body)
        self._bytes += len(body) + PIECE_BYTES
        self._send()
        if self.count % WINDOW_PIECES == 0:
            await asyncio.sleep(0)  # yield to other work
        self._forget_read()
        turn.until = 0.0
        while self._is_full and self._stop_turn is None:
            await self._wait_read()
        if self.limit_s:
            turn.until = self._clock() + self.limit_s

    @property
    def _is_full(self) -> bool:
        if self.kept:
            return self._bytes > RESUME_BYTES_MAX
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

    def answer(self, id_: int, ok: bool, value: object, flags: int) -> None:
        """Record the outcome of the turn, and send it after the last item. See `message.Origin`."""
        self.end = ok, value, flags
        self._send()

    @property
    def host(self) -> str:
        """The host of the reader; see `message.Origin`."""
        return "" if self._reader is None else self._reader.host

    @property
    def can_resume(self) -> bool:
        """Whether the stream is running, is queued, or has ended successfully."""
        if self.end is not None:
            ok, _, _ = self.end
            return ok
        return self.owner is not None and self.owner.alive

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
        self.detach(Cancelled(TAKEN_OVER))
        self._reader = reader
        self._reader_id = id_
        self.message.id = id_
        self._sent = self._read = after
        self.on_read(after)  # the former reader may not have reported these items

    def detach(self, error: QuorateError | None = None) -> None:
        """Disconnect the reader with `error`, or as cancelled. It may resume later."""
        reader = self._reader
        self._reader = None
        if reader is not None:
            gone = Cancelled(f"{self.message.method}: its reader left; the stream continues")
            reader.answer(self._reader_id, False, error or gone, False)

    def let_finish(self, turn: Turn | None, stop_turn: Callable[[], None]) -> bool:
        """Put off the stop of a turn whose reader may have left at its last item, if that is so.

        Only the generator can tell, by ending or by yielding again.
        """
        if turn is None or turn.shared or not 0 < self.count == self._sent:
            return False
        self._stop_turn = stop_turn
        turn.until = turn.until or self._clock() + FINISH_S
        resolve(self._room)  # the item that it has just yielded may have filled the window
        return True

    def skip_unsent(self) -> None:
        """Send none of the buffered items, so that the outcome does not wait for them."""
        self._sent = self.count

    def is_read_by(self, host: str, id_: int) -> bool:
        """Return whether this ask is still waiting for items or for the outcome."""
        return self._reader is not None and (self._reader.host, self._reader_id) == (host, id_)

    def on_read(self, upto: int) -> None:
        """Record that the reader has read `upto` items."""
        self._read = max(self._read, min(upto, self._sent))
        self._forget_read()
        self._send()
        if not self._is_full:
            resolve(self._room)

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
            self._envelopes.add(reader.host, piece, partial(self._on_unsent, self._sent))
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
            self._loop.call_later(RESEND_S, self._send_again)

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


# --------------------------------------------------------------------------------------------------
# Tracks the streams of this host's agents and their readers.

KEPT_S: Final = 60.0
KEPT_STREAMS_MAX: Final = 64
"""The limit for one agent. The oldest finished streams are dropped first."""
CARRY: Final = "agent.pieces"

Owner = tuple[str, int]
"""(name, life) of an agent."""


class Streams:
    """The streams of one host."""

    def __init__(self, context: AgentContext, envelopes: EnvelopeBatcher) -> None:
        self._context = context
        self._clock = context.group.clock.monotonic
        self._envelopes = envelopes
        self._readers: dict[tuple[str, int], StreamWriter] = {}
        """(the reader's host, the number of its ask) -> its stream."""
        self.kept: dict[Owner, dict[str, StreamWriter]] = {}
        """Streams by request ID. One that finished on another host has no activation."""
        context.group.requests.handle(CARRY, self._on_carry)

    # --- readers ----------------------------------------------------------------------------------

    def open(
        self, activation: Activation, message: Message, method: Method, limit_s: float
    ) -> bool:
        """Open or resume a stream. Returns whether the method must run."""
        reader = message.origin
        options = message.options or {}
        assert reader is not None
        after = int(options[STREAM])
        request_id = str(options.get("request_id", ""))
        key = reader.host, message.id
        mine = self.kept.setdefault((activation.name, activation.life), {}) if request_id else {}
        writer = mine.get(request_id)
        fingerprint = call_fingerprint(self._context.group, activation.name, message, method)
        if writer and not after and not is_repeat(writer.fingerprint, fingerprint):
            message.fail(reuse_error(f"agent {activation.name!r}, {method.name}", request_id))
            return False
        if (
            writer
            and writer.owner is activation
            and not after
            and not activation.turn_of(writer.message)
        ):
            # In the place of a queued ask, this one would overtake its sender's earlier calls.
            activation.cancel(writer.message, TAKEN_OVER)  # no effect if it has ended
        if writer and writer.can_resume:
            try:
                writer.attach(reader, message.id, after)
            except QuorateError as error:
                message.fail(error)
            else:
                self._readers[key] = writer
            return False
        if after:
            text = (
                f"agent {activation.name!r}, {method.name}: the items of this stream are no "
                "longer kept"
            )
            message.fail(Compacted(text) if request_id else UsageError("after= needs a request_id"))
            return False
        pieces = StreamWriter(
            self._context,
            self._envelopes,
            activation,
            message,
            limit_s=limit_s,
            kept=bool(request_id),
        )
        pieces.fingerprint = fingerprint
        pieces.attach(reader, message.id, 0)
        message.origin = pieces
        self._readers[key] = pieces
        if request_id:
            mine[request_id] = pieces
            self._make_room(mine)
        return True

    def _make_room(self, mine: dict[str, StreamWriter]) -> None:
        for id_, pieces in list(mine.items()):
            if len(mine) <= KEPT_STREAMS_MAX:
                return
            if pieces.end is not None:
                del mine[id_]

    def on_read(self, peer: str, id_: int, upto: int) -> None:
        """Record that a reader has read `upto` items."""
        pieces = self._readers.get((peer, id_))
        if pieces is not None and pieces.is_read_by(peer, id_):
            pieces.on_read(upto)

    def leave(self, peer: str, id_: int, why: str, error: QuorateError | None = None) -> bool:
        """Handle a reader that left, and return whether it was reading a stream here."""
        pieces = self._readers.pop((peer, id_), None)
        if pieces is None or not pieces.is_read_by(peer, id_):  # another may have taken over
            return False
        if pieces.end is None and (activation := pieces.owner) is not None:
            if not activation.alive:
                return False  # the agent moved before the stream started
            may_resume = pieces.kept and not why.endswith(wire.ABANDONED)
            turn = activation.turn_of(pieces.message)
            if turn is None or not may_resume:
                stop_turn = partial(activation.cancel, pieces.message, why)
                if why.startswith(wire.READER_LEFT) and pieces.let_finish(turn, stop_turn):
                    return True
                if error is not None:  # the reader has not cancelled, and must not be told so
                    pieces.detach(error)
                elif pieces.kept:
                    pieces.skip_unsent()
                stop_turn()
                return True
        pieces.detach(error)
        return True

    def on_peer_down(self, peer: str) -> None:
        """Remove the readers on a disconnected host."""
        for host, id_ in list(self._readers):
            if host == peer:
                # The reader may get the error through a relay, and must then resume the stream.
                why = f"the reader's host {peer!r} cannot be reached"
                self.leave(host, id_, why, OutcomeUnknown(why))

    # --- retention --------------------------------------------------------------------------------

    def sweep(self) -> None:
        """Drop expired and failed streams."""
        now = self._clock()
        for owner, mine in list(self.kept.items()):
            for id_, pieces in list(mine.items()):
                if not pieces.can_resume or 0 < pieces.until < now:
                    del mine[id_]
                elif pieces.end is not None and not pieces.until:
                    pieces.until = now + KEPT_S
            if not mine:
                del self.kept[owner]
        for key, pieces in list(self._readers.items()):
            # An unfinished stream cannot resume if the agent moved before it started.
            is_needed = pieces.can_resume if pieces.end is None else pieces.is_read_by(*key)
            if not is_needed:
                del self._readers[key]

    async def carry(self, name: str, life: int, to: str, until: float) -> None:
        """Send an agent's finished streams to its new host."""
        requests = self._context.group.requests
        for id_, pieces in list(self.kept.get((name, life), {}).items()):
            if pieces.can_resume and pieces.end is not None:
                row = [name, life, id_, *pieces.row()]
                await requests.ask(to, CARRY, row, max(0.0, until - self._clock()))

    def _on_carry(self, peer: str, args: list[Any], reply: Reply) -> None:
        name, life, id_, method, count, rows = args
        message = Message("ask", str(method))
        pieces = StreamWriter(self._context, self._envelopes, None, message, limit_s=0, kept=True)
        pieces.restore(int(count), [bytes(row) for row in rows])
        self.kept.setdefault((str(name), int(life)), {})[str(id_)] = pieces
        reply(True)

    def statistics(self) -> dict[str, object]:
        return {
            "read": len(self._readers),
            "kept": sum(map(len, self.kept.values())),
        }
