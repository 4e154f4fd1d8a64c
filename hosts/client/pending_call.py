"""Tracks one request of a client from its creation to its single outcome.

Invariants:
- A request that was never sent certainly had no effect.
- A write that was sent and not answered has an unknown outcome.
- Stream items that have arrived are delivered before the end or the error.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from functools import cached_property
from typing import Any, Final, Protocol

from quorate.core.errors import Cancelled, NotCommitted, OutcomeUnknown, QuorateError, Timeout
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.loop_guard import fail_soon
from quorate.core.values.codec import Malformed
from quorate.hosts.client import frames
from quorate.hosts.client.values import unpack

GRACE_S: Final = 1.0
"""How long a client waits past the deadline for the host's more precise error."""
Explain = Callable[[QuorateError], QuorateError]
"""See `Connection.explain`."""


class Carrier(Protocol):
    """The parts of `ClusterLink` that a pending call uses."""

    loop: asyncio.AbstractEventLoop
    deadlines: Deadlines
    last_error: str

    def unsent_error(self, call: PendingCall, /) -> QuorateError: ...
    def note(self, frame: frames.Request) -> None: ...
    def forget(self, id_: int) -> None: ...


class PendingCall:
    """One request, which is sent within `timeout_s` or not at all.

    With `lasts`, a sent request has no deadline in the client. It ends only when the host ends it
    or the connection is lost.
    """

    size_bytes = _window_bytes = _read_bytes = 0
    carried = fence = b""
    caller: bytes | None = None
    """`fingerprints.caller()`, if the call was not made by the task that sends it."""
    request_id = ""
    """The request ID to include in `OutcomeUnknown`."""
    made: Callable[[Any], Any] | None = None
    """Converts the received value into the answer."""
    sent = lost = is_over = _cancelled = _needs_outcome = _has_grace = False
    _over: asyncio.Future[None] | None = None
    _arrival: asyncio.Event | None = None

    def __init__(
        self, link: Carrier, id_: int, name: str, *, timeout_s: float, changes: bool, lasts: bool
    ) -> None:
        self._link = link
        self.id = id_
        self.name = self.what = name
        self.changes = changes
        self._lasts = lasts
        self.is_waiting = lasts and not changes
        """Whether the request only waits for something, as a watch does."""
        self.made_at = self.sent_at = link.loop.time()
        self.until = self.made_at + timeout_s
        """Infinite for a tell, which expires only if the client has no connection."""
        self._timeout_s = timeout_s
        self._bucket = link.deadlines.add(self.until, self)
        self.answer: asyncio.Future[Any] = link.loop.create_future()

    @property
    def over(self) -> asyncio.Future[None]:
        """Completes when the request ends, even if `answer` was cancelled.

        Only for `asyncio.wait`.
        """
        if self._over is None:
            self._over = self._link.loop.create_future()
            if self.is_over:
                self._over.set_result(None)
        return self._over

    @cached_property
    def _pieces(self) -> deque[bytes]:
        return deque()

    # --- for the caller ---------------------------------------------------------------------------

    async def next(self) -> Any:
        """Return the next stream item.

        At the end, raise `StopAsyncIteration` or the stream's error.
        """
        while not self._pieces:
            if self.is_over:
                if not self._cancelled:
                    self.answer.result()
                raise StopAsyncIteration
            self._arrival = self._arrival or asyncio.Event()
            self._arrival.clear()
            await self._arrival.wait()
        body = self._pieces.popleft()
        self._read_bytes += len(body) + frames.PIECE_BYTES
        if self._read_bytes >= frames.WINDOW_BYTES // 2 and not self.is_over:
            self._link.note(frames.Request(frames.READ, self.id, self._read_bytes))
            self._window_bytes -= self._read_bytes
            self._read_bytes = 0
        return unpack(body)

    def cancel(self, *, needs_outcome: bool = False) -> bool:
        """Cancel the request, and return whether it was open.

        If the host reports no outcome, `answer` is cancelled. With `needs_outcome`, it gets an
        error that says whether the request may have had an effect.
        """
        if self.is_over or self._cancelled:
            return False
        self._cancelled, self._needs_outcome = True, needs_outcome
        if self.sent:
            self.recall()
        elif needs_outcome:
            self.fail(Cancelled(f"{self.what} was cancelled before it was sent"))
        else:
            self._end()
        return True

    def recall(self) -> None:
        """Ask the member to end the call, for example so that a read is repeated elsewhere.

        An answer that is already on its way still counts.
        """
        self._link.note(frames.Request(frames.CANCEL, self.id))
        self._give_grace()

    # --- events -----------------------------------------------------------------------------------

    def on_sent(self) -> None:
        """Record that the request is about to leave."""
        self.sent = True
        if self._lasts:
            self._bucket.pop(self, None)

    def on_reply(self, reply: frames.Reply, explain: Explain) -> None:
        """Handle a reply frame. Raises `Malformed`."""
        if reply.kind == frames.ANSWER:
            self._answer(unpack(reply.body, self.name, is_reply=True))
        elif reply.kind == frames.PIECE:
            if self._window_bytes >= frames.WINDOW_BYTES:
                raise Malformed("the host exceeded the flow control window")
            self._window_bytes += len(reply.body) + frames.PIECE_BYTES
            self._pieces.append(reply.body)
            if self._arrival:
                self._arrival.set()
        elif reply.kind == frames.ERROR:
            error = unpack(reply.body)
            if not isinstance(error, QuorateError):
                raise Malformed("the host sent an error frame without an error")
            self.fail(explain(error))
        elif self._cancelled and not self._needs_outcome:
            self._end()
        else:
            self.break_off("the host dropped the call")

    def _answer(self, value: Any) -> None:
        if not self.answer.done():
            try:
                self.answer.set_result(value if self.made is None else self.made(value))
            except Exception as error:  # the program's own type failed; do not affect other calls
                self.answer.set_exception(error)
        self._end()

    def on_deadline(self, now: float) -> None:
        """See `Expirable`."""
        if self._has_grace:
            if not self._cancelled:
                self._link.note(frames.Request(frames.CANCEL, self.id))
            self.break_off("the host did not answer by the deadline", Timeout)
        elif self.sent:
            self._give_grace()
        elif self.until == math.inf and not self._link.last_error:
            self._expire_after(self._timeout_s)
        else:
            self.fail(self._link.unsent_error(self))

    def _give_grace(self) -> None:
        self._has_grace = True
        self._expire_after(GRACE_S)

    def _expire_after(self, seconds: float) -> None:
        self._bucket.pop(self, None)
        self._bucket = self._link.deadlines.add(self._link.loop.time() + seconds, self)

    def break_off(self, why: str, certain: type[NotCommitted] = NotCommitted) -> None:
        """Fail a request that will get no answer. `certain` is the error if it had no effect."""
        self.lost, text = True, f"{self.what}: {why}"
        unknown = bool(self.sent and self.changes)
        text += ". It may have taken effect, so repeat it only under one request_id" * unknown
        self.fail(OutcomeUnknown(text, request_id=self.request_id) if unknown else certain(text))

    def refuse(self, refusal: QuorateError) -> None:
        """Fail a request that was not queued, after its caller has yielded to the event loop."""
        fail_soon(self.answer, refusal).add_done_callback(lambda _: self.fail(refusal))

    def fail(self, error: QuorateError) -> None:
        if not self.answer.done():
            self.answer.set_exception(error)
        if not self.answer.cancelled():
            self.answer.exception()  # mark it as retrieved, because nobody may be waiting
        self._end()

    def _end(self) -> None:
        if not self.is_over:
            self.is_over = True
            self._bucket.pop(self, None)
            self.answer.cancel()
            if self._over:
                self._over.set_result(None)
            if self._arrival:
                self._arrival.set()
            self._link.forget(self.id)
