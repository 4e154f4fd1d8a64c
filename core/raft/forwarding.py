"""Forwards commands and reads from a follower to the leader.

A refusal is definite and is reported. An unanswered command is not reported, because its session
resends it under the same sequence. An unanswered read fails with `NO_LEADER`, and can be retried.

A refusal is definite because each message is delivered at most once: a link writes it to one
connection and never resends it. Otherwise a duplicate could arrive after the refusal, when the host
has become leader, and be applied.

A response can arrive after the requesting host has restarted. Each incarnation therefore starts its
request IDs at a different number, so that such a response matches nothing.
"""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from quorate.core.raft.messages import MalformedMessage, Message
from quorate.core.raft.node import RaftNode
from quorate.core.raft.reject_reasons import Refusal
from quorate.core.system.clock import Clock

FORWARDED = frozenset({"submit", "submit_refused", "read_index", "read_point"})
PENDING_REQUESTS_MAX = 16_384
READ_WAIT_MIN_S, READ_WAIT_MAX_S = 1.0, 4.0
"""How long a read is awaited. It adapts, or a slow leader would answer every read too late."""
SUBMIT_MAX_WAIT_S = 5.0
"""How long a forwarded batch is kept in memory for a possible refusal. After that, it has been
accepted or its session resends it.
"""

OnRefused = Callable[[Refusal], None]
OnReadPoint = Callable[[int | None, Refusal | None], None]


@dataclass(slots=True)
class _Read:
    asked_at: float
    done: OnReadPoint


class Forwarder:
    """Both sides of the four messages of `FORWARDED`."""

    def __init__(
        self,
        node: RaftNode,
        clock: Clock,
        send: Callable[[str, Message], object],
        first_id: int,
    ) -> None:
        """`first_id` must be far from the request IDs of this host's other incarnations."""
        self._node = node
        self._clock = clock
        self._send = send
        self._next_id = first_id
        self._submits: OrderedDict[int, tuple[float, OnRefused]] = OrderedDict()
        self._reads: OrderedDict[int, _Read] = OrderedDict()
        self._read_wait_s = READ_WAIT_MIN_S

    # --- the requesting side ----------------------------------------------------------------------

    def submit(self, leader: str, batch: bytes, on_refused: OnRefused) -> None:
        self._next_id += 1
        message = {"type": "submit", "id": self._next_id, "batch": batch}
        if self._send(leader, message) is False:
            on_refused(Refusal.NO_LEADER)
            return
        self._submits[self._next_id] = (self._clock.monotonic(), on_refused)
        if len(self._submits) > PENDING_REQUESTS_MAX:
            self._submits.popitem(last=False)

    def read_index(self, leader: str, done: OnReadPoint) -> None:
        self._next_id += 1
        if len(self._reads) >= PENDING_REQUESTS_MAX:
            done(None, Refusal.QUEUE_FULL)
        elif self._send(leader, {"type": "read_index", "id": self._next_id}) is False:
            done(None, Refusal.NO_LEADER)
        else:
            self._reads[self._next_id] = _Read(self._clock.monotonic(), done)

    def give_up_reads(self, now: float) -> None:
        """Fail the overdue reads with `NO_LEADER`, and allow their retries more time."""
        wait_s = self._read_wait_s
        while self._reads:
            request, read = next(iter(self._reads.items()))
            if now - read.asked_at < wait_s:
                return
            del self._reads[request]
            self._read_wait_s = min(2 * wait_s, READ_WAIT_MAX_S)
            read.done(None, Refusal.NO_LEADER)

    def forget_submits(self, now: float) -> None:
        """Discard the forwarded batches that are older than `SUBMIT_MAX_WAIT_S`."""
        submits = self._submits
        while submits and now - next(iter(submits.values()))[0] >= SUBMIT_MAX_WAIT_S:
            submits.popitem(last=False)

    def leader_changed(self) -> None:
        """Abandon all requests to the previous leader."""
        self._submits.clear()
        self._read_wait_s = READ_WAIT_MIN_S
        reads, self._reads = self._reads, OrderedDict()
        for read in reads.values():
            read.done(None, Refusal.NO_LEADER)

    @property
    def oldest_read(self) -> int | None:
        """The ID of the oldest read that has no answer yet."""
        return next(iter(self._reads), None)

    @property
    def waiting(self) -> bool:
        return bool(self._reads)

    # --- the responding side ----------------------------------------------------------------------

    def on_message(self, peer: str, message: Message) -> None:
        kind, request = message["type"], message.get("id")
        if type(request) is not int:
            raise MalformedMessage(f"a {kind} message without an id")
        if kind == "submit":
            self._on_submit(peer, request, message.get("batch"))
        elif kind == "submit_refused":
            asked = self._submits.pop(request, None)
            if asked is not None:
                asked[1](_refusal(message.get("reason")))
        elif kind == "read_index":
            self._on_read_index(peer, request)
        else:
            read = self._reads.pop(request, None)
            index = message.get("index")
            if read is not None:
                took_s = self._clock.monotonic() - read.asked_at
                self._read_wait_s = min(max(2 * took_s, READ_WAIT_MIN_S), READ_WAIT_MAX_S)
                read.done(index, None) if type(index) is int else read.done(
                    None, Refusal.NOT_LEADER
                )

    def _on_submit(self, peer: str, request: int, batch: object) -> None:
        if not isinstance(batch, bytes):
            raise MalformedMessage("a submit message without a batch")

        def refused(reason: Refusal) -> None:
            self._send(peer, {"type": "submit_refused", "id": request, "reason": reason.value})

        self._node.submit(batch, refused, peer)

    def _on_read_index(self, peer: str, request: int) -> None:
        def point(index: int | None) -> None:
            if index is not None:
                self._node.leadership.mark_awaited(peer, index)
            self._send(peer, {"type": "read_point", "id": request, "index": index})

        self._node.leadership.ask_read_point(point)


def _refusal(reason: object) -> Refusal:
    try:
        return Refusal(reason)
    except ValueError:
        return Refusal.DENIED
