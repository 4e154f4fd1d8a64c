"""Request-response calls (RPC) between hosts, outside Raft.

A request is executed and answered at most once, and never outlives its deadline on either side.
Both sides limit the number of pending requests. When a peer disconnects, its requests fail
immediately with an unknown outcome. A malformed message is counted and dropped, and never raises.

The messages are `{'type': 'req', 'id', 'run', 'method', 'args', 'deadline_ms'}` and `{'type':
'res', 'id', 'ok' | 'error'}`. Those of `URGENT_METHODS` also have the field `urgent`, and may
overtake the others. The others may also overtake forwarded updates of stores.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Protocol, cast

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import (
    LimitExceeded,
    NotCommitted,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    Refused,
    Stopped,
    Unavailable,
    Unsupported,
    UsageError,
)
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.transport import KEEPALIVE
from quorate.core.overload_errors import (
    IS_TIMEOUT,
    TIMEOUT_REFUSALS,
    BreakerTimeout,
    OverloadTimeout,
)
from quorate.core.structures.dicts import totals
from quorate.core.system.clock import Clock
from quorate.core.wire.limits import Lane

URGENT = "urgent"
"""The field that marks a message which must not wait behind data."""
RETRY_AFTER = "retry_after"
"""The field that marks an error as `Overloaded`."""
UNSUPPORTED = "unsupported"
"""The field that marks an error as `Unsupported`."""
HEDGE = "keepalive.hedge"
PING, COMPARE = "leader.ping", "leader.compare"
SURVEY, REPLACE = "leader.survey", "leader.replace"
URGENT_METHODS = frozenset((KEEPALIVE, HEDGE, PING, COMPARE, SURVEY, REPLACE))
STORE_WRITE = "store.write"
ANSWERING_REQUESTS_MAX = 65_536
DEADLINE_MS_MAX = 24 * 3_600_000
"""The longest timeout of any call. Draining a host can take this long."""
UNSENT_ANSWERS_MAX = 65_536
"""The maximum number of responses that wait for room on a connection."""
UNSENT_KEPT_S = 5.0
"""How long a response waits for room on a connection."""
AGAIN_S = 0.05
NOTIFY_TIMEOUT_S = 1.0
RUNS_REMEMBERED_MAX = 8
"""How many incarnations of a peer's process are remembered, to recognise their late requests."""
ERROR_TEXT_CHARS_MAX = 500

Reply = Callable[[object], None]
"""Call once with the result, or with a `QuorateError`."""
Handler = Callable[[str, list[Any], Reply], None]
"""Takes (peer, arguments, reply), starts the work, and replies now or later."""


def lane_of(message: dict[str, Any]) -> Lane:
    """Return the lane of a request or a response, for a peer that supports all lanes."""
    if URGENT in message:
        return Lane.URGENT
    return Lane.UPDATES if message.get("method") == STORE_WRITE else Lane.NORMAL


async def answer(work: Awaitable[object], reply: Reply) -> None:
    """Await a handler's work, and reply with its result or its `QuorateError`."""
    try:
        reply(await work)
    except QuorateError as error:
        reply(error)


class Send(Protocol):
    """Sends a message to a peer. Returns False if the message was certainly not sent."""

    def __call__(self, peer: str, message: dict[str, Any], /) -> bool: ...


@dataclass(eq=False, repr=False, slots=True)
class _PendingRequest:
    requests: PeerRpc
    id: int
    peer: str
    method: str
    waiter: asyncio.Future[Any]
    bucket: dict[Any, None] | None = None

    def on_deadline(self, now: float) -> None:
        self.requests.end(
            self, OutcomeUnknown(f"{self.method}: host {self.peer!r} did not answer in time")
        )


class _Answer:
    """The reply callback of one request. It responds at most once, and only before the deadline."""

    __slots__ = ("_id", "_peer", "_requests", "_urgent", "bucket")

    def __init__(self, requests: PeerRpc, peer: str, id_: int, *, urgent: bool) -> None:
        self._urgent = urgent
        self._requests: PeerRpc | None = requests
        self._peer = peer
        self._id = id_
        self.bucket: dict[Any, None] | None = None

    def __call__(self, answer: object) -> None:
        requests = self._close()
        if requests is not None:
            requests.respond(self._peer, self._id, answer, urgent=self._urgent)

    def on_deadline(self, now: float) -> None:
        self._close()

    def _close(self) -> PeerRpc | None:
        requests, self._requests = self._requests, None
        if requests is not None:
            requests.answered(self._peer)
            if self.bucket is not None:
                self.bucket.pop(self, None)
        return requests


class _UnsentResponse:
    """A response that could not be sent and is waiting for a retry."""

    __slots__ = ("_message", "_peer", "_requests", "_until")

    def __init__(self, requests: PeerRpc, peer: str, message: dict[str, Any], until: float) -> None:
        self._requests = requests
        self._peer = peer
        self._message = message
        self._until = until

    def on_deadline(self, now: float) -> None:
        self._requests.answer_again(self._peer, self._message, self._until)


@dataclass(eq=False, repr=False, kw_only=True)
class PeerRpc:
    """The request layer of one host."""

    host_id: str
    send: Send
    clock: Clock
    deadlines: Deadlines
    make_future: Callable[[], asyncio.Future[Any]]
    run_id: int = 0
    """Must be different for each incarnation of this host's process."""

    def __post_init__(self) -> None:
        self._handlers: dict[str, Handler] = {}
        self._asked: dict[int, _PendingRequest] = {}
        self._answering: dict[str, int] = {}
        self._heard: dict[tuple[str, Lane], dict[int, int]] = {}
        """The highest request ID received, by (peer, lane) and incarnation. The current
        incarnation is last.
        """
        self._next_id = 1 + self.run_id
        """Differs between incarnations, because a response to the previous one may still arrive."""
        self._stopped = False
        self._unsent = 0
        """The number of responses that are waiting for a retry."""
        self._counts = dict.fromkeys(
            ("asked", "answered", "handled", "malformed", "refused", "repeated"), 0
        )

    def handle(self, method: str, handler: Handler) -> None:
        """Register `handler` for `method`."""
        self._handlers[method] = handler

    async def ask(self, peer: str, method: str, args: list[Any], timeout_s: float) -> Any:
        """Call `method` on `peer`, which can be this host, and return the result.

        Raises `Unavailable` if the request was not sent, and `OutcomeUnknown` after a timeout or a
        disconnection. Also raises `Overloaded`, `Stopped`, or the peer's `NotCommitted`, `Refused`
        or `UsageError`, which is `Unsupported` if the peer lacks the method.
        """
        asked = self._begin(peer, method, args, timeout_s)
        try:
            return await asked.waiter
        except asyncio.CancelledError:
            self._drop(asked)
            raise

    def ask_nowait(
        self, peer: str, method: str, args: list[Any], timeout_s: float
    ) -> asyncio.Future[Any]:
        """Like `ask`, but return a future for the result."""
        return self._begin(peer, method, args, timeout_s).waiter

    def notify(self, peer: str, method: str, args: list[Any]) -> None:
        """Call `method` on `peer` if that is possible, and ignore the outcome.

        Args:
            peer: The ID of the host, which can be this one.
            method: The name under which the peer has registered a handler.
            args: The arguments of the handler.
        """
        with suppress(QuorateError):
            self._drop(self._begin(peer, method, args, NOTIFY_TIMEOUT_S))

    def _begin(self, peer: str, method: str, args: list[Any], timeout_s: float) -> _PendingRequest:
        if self._stopped:
            raise Stopped("the host is stopped or stopping")
        asked = _PendingRequest(self, self._next_id, peer, method, self.make_future())
        self._next_id += 1
        self._asked[asked.id] = asked
        asked.bucket = self.deadlines.add(self.clock.monotonic() + timeout_s, asked)
        self._counts["asked"] += 1
        deadline_ms = min(DEADLINE_MS_MAX, max(1, int(timeout_s * 1000)))
        message: dict[str, Any] = {
            "type": "req",
            "id": asked.id,
            "run": self.run_id,
            "method": method,
            "args": args,
            "deadline_ms": deadline_ms,
        }
        if method in URGENT_METHODS:
            message[URGENT] = True
        try:
            if peer == self.host_id:
                self._on_request(peer, message)
            elif not self.send(peer, message):
                raise Unavailable(f"{method}: host {peer!r} cannot be reached")
        except QuorateError:  # including a request that is too large for a message
            self._drop(asked)
            raise
        return asked

    def on_message(self, peer: str, message: dict[str, Any]) -> bool:
        """Handle a request or a response. Return False for any other message."""
        kind = message.get("type")
        if kind == "req":
            self._on_request(peer, message)
        elif kind == "res":
            self._on_response(peer, message)
        else:
            return False
        return True

    def _on_request(self, peer: str, message: dict[str, Any]) -> None:
        id_, method, args = message.get("id"), message.get("method"), message.get("args")
        deadline_ms = message.get("deadline_ms")
        if (
            not isinstance(id_, int)
            or not isinstance(method, str)
            or not isinstance(args, list)
            or not isinstance(deadline_ms, int)
        ):
            self._counts["malformed"] += 1
            return
        if not self._is_new(peer, message.get("run", 0), id_, lane_of(message)):
            self._counts["repeated"] += 1
            return
        arguments = cast(list[Any], args)
        seconds = min(max(deadline_ms, 0), DEADLINE_MS_MAX) / 1000
        waiting = self._answering.get(peer, 0)
        self._answering[peer] = waiting + 1
        reply = _Answer(self, peer, id_, urgent=method in URGENT_METHODS)
        reply.bucket = self.deadlines.add(self.clock.monotonic() + seconds, reply)
        handler = self._handlers.get(method)
        if handler is None:
            reply(Unsupported(f"host {self.host_id!r} has no method {method!r}"))
        elif waiting >= ANSWERING_REQUESTS_MAX:
            self._counts["refused"] += 1
            reply(
                Overloaded(
                    f"host {self.host_id!r} is already handling {waiting} requests from this host",
                    retry_after=FULL_RETRY_AFTER_S,
                )
            )
        else:
            self._counts["handled"] += 1
            try:
                handler(peer, arguments, reply)
            except (UsageError, Unavailable, Refused) as error:
                reply(error)
            except (TypeError, ValueError, IndexError, KeyError) as error:
                self._counts["malformed"] += 1
                reply(UsageError(f"{method}: malformed arguments ({type(error).__name__})"))

    def _is_new(self, peer: str, run: Any, id_: int, lane: Lane) -> bool:
        """Return False for a late duplicate or an abandoned request (hazard S2 of
        `docs/internals/raft.md`).

        The requests of one incarnation and one lane arrive in order, so any that is out of order
        is one of those.
        """
        if peer == self.host_id:
            return True
        runs = self._heard.setdefault((peer, lane), {})
        if type(run) is not int:
            return False
        if run in runs:
            if run != next(reversed(runs)) or id_ <= runs[run]:
                return False
        elif len(runs) >= RUNS_REMEMBERED_MAX:
            del runs[next(iter(runs))]
        runs[run] = id_
        return True

    def answered(self, peer: str) -> None:
        """Record that a request from `peer` is no longer pending."""
        self._answering[peer] = max(0, self._answering.get(peer, 0) - 1)

    def respond(self, peer: str, id_: int, answer: object, *, urgent: bool = False) -> None:
        """Send a response. A `QuorateError` is sent as an error."""
        message: dict[str, Any] = {"type": "res", "id": id_}
        if urgent:
            message[URGENT] = True
        if isinstance(answer, QuorateError):
            kind = answer.outcome
            if isinstance(answer, UsageError | Refused):
                kind = "usage" if isinstance(answer, UsageError) else "refused"
            message["error"] = [kind, str(answer)[:ERROR_TEXT_CHARS_MAX]]
            if isinstance(answer, Unsupported):
                message[UNSUPPORTED] = True
            if isinstance(answer, Overloaded) and answer.retry_after is not None:
                message[RETRY_AFTER] = float(answer.retry_after)
            if isinstance(answer, OverloadTimeout | BreakerTimeout):
                message[IS_TIMEOUT] = [type(answer).__name__, float(answer.retry_after or 0)]
        else:
            message["ok"] = answer
        if peer == self.host_id:
            self._on_response(peer, message)
        else:
            self._send_response(peer, message, self.clock.monotonic() + UNSENT_KEPT_S)

    def _send_response(self, peer: str, message: dict[str, Any], until: float) -> None:
        try:
            left = self.send(peer, message)
        except LimitExceeded as error:
            text = f"the answer of host {self.host_id!r} is too long: {error}"
            message = {"type": "res", "id": message["id"], "error": ["unknown", text]}
            left = self.send(peer, message)
        if not left:
            self._send_later(peer, message, until)

    def _send_later(self, peer: str, message: dict[str, Any], until: float) -> None:
        now = self.clock.monotonic()
        if self._stopped or now >= until or self._unsent >= UNSENT_ANSWERS_MAX:
            return
        self._unsent += 1
        self.deadlines.add(now + AGAIN_S, _UnsentResponse(self, peer, message, until))

    def answer_again(self, peer: str, message: dict[str, Any], until: float) -> None:
        """Retry a response that could not be sent."""
        self._unsent -= 1
        self._send_response(peer, message, until)

    def _on_response(self, peer: str, message: dict[str, Any]) -> None:
        id_ = message.get("id")
        asked = self._asked.get(id_) if isinstance(id_, int) else None
        if asked is None or asked.peer != peer:
            self._counts["malformed"] += asked is not None
            return
        self._counts["answered"] += 1
        if message.get("error") is not None:
            self.end(asked, _error_of(message))
            return
        self._drop(asked)
        if not asked.waiter.done():
            asked.waiter.set_result(message.get("ok"))

    def on_peer_down(self, peer: str) -> None:
        """Fail the pending requests to `peer` with an unknown outcome."""
        for asked in [asked for asked in self._asked.values() if asked.peer == peer]:
            self.end(asked, OutcomeUnknown(f"{asked.method}: the link to host {peer!r} broke"))
        self._answering.pop(peer, None)

    def end(self, asked: _PendingRequest, error: QuorateError) -> None:
        self._drop(asked)
        if not asked.waiter.done():
            asked.waiter.set_exception(error)

    def _drop(self, asked: _PendingRequest) -> None:
        self._asked.pop(asked.id, None)
        if asked.bucket is not None:
            asked.bucket.pop(asked, None)

    def stop(self) -> None:
        """Fail all pending requests and reject new ones."""
        self._stopped = True
        for asked in list(self._asked.values()):
            self.end(asked, OutcomeUnknown(f"{asked.method}: the host stopped"))

    def statistics(self) -> dict[str, object]:
        return {
            "pending": len(self._asked),
            **totals(self._counts),
        }


def _error_of(message: dict[str, Any]) -> QuorateError:
    error, retry_after = message["error"], message.get(RETRY_AFTER)
    parts = cast(list[object], error) if isinstance(error, list) else []
    kind, text = (str(parts[0]), str(parts[1])) if len(parts) == 2 else ("unknown", "no text")
    if kind == "usage":
        return Unsupported(text) if UNSUPPORTED in message else UsageError(text)
    if kind == "refused":
        return Refused(text)
    match kind, message.get(IS_TIMEOUT):
        case "not_applied", [str(name), float(wait_s)] if name in TIMEOUT_REFUSALS:
            return TIMEOUT_REFUSALS[name](text, retry_after=wait_s)
        case "not_applied", _ if type(retry_after) is float:
            return Overloaded(text, retry_after=retry_after)
        case _:
            return NotCommitted(text) if kind == "not_applied" else OutcomeUnknown(text)
