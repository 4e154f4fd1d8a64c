"""Batches the envelopes for each peer into one message per event loop iteration.

Invariants: envelopes for one peer are sent in the order in which they were added. If a request
certainly was not sent, its sender is notified, in the same order. Replies and forwarded messages
are buffered while the connection is full, and nothing overtakes them. A reply that does not fit in
that buffer is replaced by an error. Replies also wait there briefly for a link that is down,
because the link in the other direction may be up, and the caller then notices nothing.

Large batches for distant hosts are compressed. An envelope that exceeds a batch travels in the bulk
lane, so that it does not delay Raft heartbeats and appends.
"""

import zlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.core.calls.admission import LineStatistics
from quorate.core.errors import OutcomeUnknown, QuorateError
from quorate.core.values import codec
from quorate.core.wire.limits import Lane
from quorate.hosts.agents.messaging.congestion import LinkBacklog
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.message import MESSAGE_BYTES, WAITING_BYTES_MAX

# --------------------------------------------------------------------------------------------------
# Compresses large batches for distant hosts.
#
# Compressing a megabyte of text takes about 15 ms and shrinks it to a fifth. That is slower than
# sending it over a local network, but faster over a wide-area link. Only large batches for hosts at
# least `FAR_S` away are compressed, and only if a sample shrinks.

FAR_S: Final = 0.005
"""The round-trip time from which compression is worthwhile."""
LARGE_BYTES: Final = 16 * 1024
SAMPLE_BYTES: Final = 4096
WORTH_RATIO: Final = 0.7
PACKED_BYTES_MAX: Final = 4 * 1024 * 1024
"""Compressing a larger batch would stall the event loop."""
UNPACKED_BYTES_MAX: Final = 16 * 1024 * 1024


def is_worth_packing(size_bytes: int) -> bool:
    return LARGE_BYTES <= size_bytes <= PACKED_BYTES_MAX


def packed(batch: list[Any]) -> bytes | None:
    """Compress a batch. Returns None if it would not get much smaller."""
    data = codec.dumps(batch)
    middle = len(data) // 2
    sample = data[middle : middle + SAMPLE_BYTES]
    if len(zlib.compress(sample, 1)) > WORTH_RATIO * len(sample):
        return None
    return zlib.compress(data, 1)


def unpacked(data: bytes) -> Any:
    """Decompress a batch. Raises `ValueError` if it is malformed."""
    unpacker = zlib.decompressobj()
    try:
        batch = unpacker.decompress(data, UNPACKED_BYTES_MAX)
    except zlib.error as error:
        raise ValueError(f"a compressed batch cannot be decompressed: {error}") from error
    if not unpacker.eof:
        raise ValueError(f"a compressed batch is truncated, or has over {UNPACKED_BYTES_MAX} bytes")
    return codec.loads(batch)


# --------------------------------------------------------------------------------------------------
# Batches the envelopes for each peer into one message per event loop iteration.

Unsent = Callable[[], object]
Row = tuple[wire.Envelope, Unsent]

SENT_AGAIN: Final = frozenset((wire.ASK, wire.TELL, wire.KEPT_TELL, wire.PIECE))
"""The envelope kinds whose senders handle a failed send. Other kinds are buffered."""
PEER_BUFFER_BYTES_MAX: Final = WAITING_BYTES_MAX
"""The buffer limit for one peer. An empty buffer accepts one envelope of any size."""
ID_BYTES: Final = 9
AGAIN_S: Final = 0.05
RECONNECT_S: Final = 2.0
"""How long a link is expected back after it broke, or after the peer's last message."""


def _nothing(*_: object) -> None:
    return None


class EnvelopeBatcher:
    """The outgoing envelopes of one host."""

    def __init__(self, context: AgentContext) -> None:
        self._context = context
        self._call_soon = context.loop.call_soon
        self._send = context.send
        self._host_id = context.host_id
        self.to_self: Callable[[wire.Envelope], None] = _nothing
        """Receives the envelopes that are addressed to this host."""
        self._waiting: dict[str, list[Row]] = {}
        self._buffered: dict[str, list[Row]] = {}
        """The envelopes that wait until their connection is up and has room."""
        self._buffered_bytes: dict[str, int] = {}
        self._expected_until: dict[str, float] = {}
        self._in_bulk: set[str] = set()
        """The peers whose last batch went into the bulk lane."""
        self.congested: dict[str, LinkBacklog] = {}
        """The links that could not take the last batch at once."""
        self.links = LineStatistics()
        self._planned = False
        self.envelopes = self.batches = self.unsent = self.packed = 0
        self.far: set[str] = set()
        """The hosts for which compression is worthwhile."""

    def check_links(self) -> None:
        """Update the set of distant hosts. Called periodically."""
        context = self._context
        self.far = {
            host
            for host in context.members()
            if host != context.host_id and (context.rtt_s(host) or 0.0) >= FAR_S
        }

    def expect_link(self, peer: str) -> None:
        """Keep the replies to a peer for `RECONNECT_S`, if the link to it is down."""
        if not self._context.is_up(peer):
            self._expected_until[peer] = self._context.group.clock.monotonic() + RECONNECT_S

    def add(self, peer: str, envelope: wire.Envelope, unsent: Unsent = _nothing) -> None:
        """Add an envelope to the peer's batch. `unsent()` is called if it cannot be sent."""
        if peer == self._host_id:
            self._call_soon(self.to_self, envelope)
            return
        self._waiting.setdefault(peer, []).append((envelope, unsent))
        if not self._planned:
            self._planned = True
            self._call_soon(self.flush)

    def flush(self) -> None:
        """Send all pending batches."""
        self._planned = False
        by_peer = self._waiting
        self._waiting = {}
        if self.congested:
            self._measure(by_peer)
        for peer, rows in by_peer.items():
            self.unsent += self._send_all(peer, rows)
        self._context.flush()
        for peer in by_peer:
            if peer not in self.congested and self.is_busy(peer):
                self.congested[peer] = LinkBacklog(
                    peer, partial(self._queued_bytes, peer), self.links
                )
        if self.congested:
            self._measure(by_peer)

    def _measure(self, peers: Iterable[str]) -> None:
        now = self._context.group.clock.monotonic()
        for peer in peers:
            if peer in self.congested and not self.congested[peer].measure(now):
                del self.congested[peer]

    def is_busy(self, peer: str) -> bool:
        """Return whether the link to a peer works and has a backlog."""
        return self._queued_bytes(peer) > 0 and self._context.is_up(peer)

    def _queued_bytes(self, peer: str) -> int:
        queued_bytes = self._context.queued_bytes
        bulk_bytes = queued_bytes(peer, Lane.BULK) if peer in self._in_bulk else 0
        return queued_bytes(peer, Lane.CALLS) + bulk_bytes + self._buffered_bytes.get(peer, 0)

    def _send_all(self, peer: str, rows: list[Row]) -> int:
        """Return the number of rows that the link did not take."""
        for start, stop in _batch_ranges(rows):
            batch = rows[start:stop]
            # While replies are buffered, a later batch must not overtake them.
            if (self._buffered and peer in self._buffered) or not self._try_send(peer, batch):
                for row in rows[start:]:  # a smaller batch might fit, and overtake this one
                    self._buffer_or_fail(peer, row)
                return len(rows) - start
        return 0

    def _try_send(self, peer: str, rows: list[Row]) -> bool:
        envelopes = [envelope for envelope, _ in rows]
        message: dict[str, Any] = {"type": wire.TYPE, "b": envelopes}
        if self.far and peer in self.far and is_worth_packing(sum(map(_size, envelopes))):
            data = packed(envelopes)
            if data is not None:
                message = {"type": wire.TYPE, "z": data}
                self.packed += 1
        lane = self._lane(peer, rows)
        try:
            was_sent = self._send(peer, message, lane)
        except QuorateError:
            was_sent = False
        if was_sent:
            self.batches += 1
            self.envelopes += len(rows)
        return was_sent

    def _lane(self, peer: str, rows: list[Row]) -> Lane:
        """Choose a batch's lane. Batches follow a large one until it has left, to stay in order."""
        first, _ = rows[0]
        if _size(first) > wire.BATCH_BYTES_MAX:
            self._in_bulk.add(peer)
            return Lane.BULK
        if peer in self._in_bulk:
            if self._context.queued_bytes(peer, Lane.BULK):
                return Lane.BULK
            self._in_bulk.remove(peer)
        return Lane.CALLS

    # --- full connections -------------------------------------------------------------------------

    def _buffer_or_fail(self, peer: str, row: Row) -> None:
        envelope, unsent = row
        is_expected = self._context.group.clock.monotonic() < self._expected_until.get(peer, 0.0)
        # An envelope with a callback is rerouted or reported instead of waiting for the link.
        may_wait = self._context.is_up(peer) or (is_expected and unsent is _nothing)
        kind, id_, *_ = envelope
        if kind in SENT_AGAIN or not may_wait:
            unsent()
            return
        size_bytes = self._buffered_bytes.get(peer, 0) + _size(envelope) + MESSAGE_BYTES
        if size_bytes > PEER_BUFFER_BYTES_MAX and peer in self._buffered:
            if kind == wire.REPLY:
                text = "the method has finished, but its reply was dropped on a full connection"
                self.fail_urgently(peer, id_, OutcomeUnknown(text))
            unsent()
            return
        self._buffered_bytes[peer] = size_bytes
        if peer not in self._buffered:
            self._context.loop.call_later(AGAIN_S, self.send_buffered, peer)
        self._buffered.setdefault(peer, []).append(row)

    def fail_urgently(self, peer: str, id_: int, error: QuorateError) -> None:
        """Fail a peer's ask with a small message that overtakes the backlog, if possible."""
        envelope = [wire.ERROR, id_, wire.error_parts(error)]
        with suppress(QuorateError):
            self._send(peer, {"type": wire.TYPE, "b": [envelope]}, Lane.URGENT)

    def send_buffered(self, peer: str) -> None:
        """Send the envelopes that wait for the link to a peer, as far as it takes them."""
        if rows := self._buffered.pop(peer, None):
            del self._buffered_bytes[peer]
            self._send_all(peer, rows)

    def statistics(self) -> dict[str, object]:
        return {
            "envelopes_total": self.envelopes,
            "batches_total": self.batches,
            "unsent_total": self.unsent,
            "packed_total": self.packed,
        }


def _batch_ranges(rows: list[Row]) -> list[tuple[int, int]]:
    """Return the index ranges that split the rows into batches within the limits."""
    if len(rows) == 1:
        return [(0, 1)]
    ranges: list[tuple[int, int]] = []
    start = size_bytes = 0
    for at, (envelope, _) in enumerate(rows):
        size_bytes += _size(envelope)
        full = size_bytes > wire.BATCH_BYTES_MAX or at - start >= wire.BATCH_ENVELOPES_MAX
        if full and at > start:
            ranges.append((start, at))
            start = at
            size_bytes = _size(envelope)
    ranges.append((start, len(rows)))
    return ranges


def _size(envelope: wire.Envelope) -> int:
    """Estimate the size of an envelope from its body."""
    kind = envelope[wire.KIND_INDEX]
    if kind <= wire.TELL:
        return len(envelope[wire.BODY_INDEX])
    if kind == wire.REPLY:
        _, _, body, _ = envelope
        return len(body)
    if kind == wire.PIECE:
        *_, body = envelope
        return len(body)
    if kind in (wire.FORWARD, wire.RETURNED):
        *_, enclosed = envelope
        return _size(enclosed)
    if wire.ENDED <= kind <= wire.MISSING:
        _, ids = envelope
        return ID_BYTES * len(ids)
    return 0
