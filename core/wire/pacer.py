"""Keeps the backlog of a slow connection in its lanes, where urgent messages can overtake it.

Sockets, proxies and routers buffer hundreds of KiB in order. On a slow link, every heartbeat, lease
renewal and commit would wait behind those bytes. So the sender puts marks into the stream, which
the peer acknowledges like pings, and limits the unacknowledged bytes to what keeps the link busy.

As in BBR, the bandwidth is measured from the spacing of acknowledgements. If either event loop is
busy, they are read in bursts. The estimate is then too high, and the window soon limits nothing.
"""

import math
from collections import deque
from statistics import median_high
from typing import Final, NamedTuple

from quorate.core.wire.frames import Kind, number_frame
from quorate.core.wire.limits import SOCKET_BYTES
from quorate.core.wire.send_queues import SendQueues

FIRST_MARK: Final = 1 << 62
"""A ping with this number or a higher one is a mark. The excess is its offset in the stream."""
QUEUEING_S: Final = 0.015
"""How long bytes may wait in buffers, in addition to one round trip."""
FAULTY_BYTES_PER_S: Final = 250_000
"""A slower link keeps its queue, so that pings reveal it and its host is relieved of its work."""
FIRST_WINDOW_BYTES: Final = 64 * 1024
GROWTH_RATIO: Final = 2
"""The window grows by at most this multiple of the acknowledged bytes."""
MARKS_PER_WINDOW: Final = 4
SPACING_BYTES_MIN, SPACING_BYTES_MAX = 2 * 1024, 64 * 1024
MARK_INTERVAL_S: Final = 1.0
"""Marks on a quiet link measure its latency. They also make up for acks that the peer dropped."""
SAMPLES_MIN, SAMPLES_MAX = 3, 12


class _Mark(NamedTuple):
    offset: int
    sent_at: float
    ahead_bytes: int
    is_sample: bool
    """Whether the sender had a backlog ever since the previous mark."""


class _Sample(NamedTuple):
    bytes_per_s: float
    round_trip_s: float
    ahead_bytes: int


class Pacer:
    """Limits the unacknowledged bytes of one connection. Urgent messages ignore the limit."""

    def __init__(self, lanes: SendQueues) -> None:
        self._lanes = lanes
        self._set_window(FIRST_WINDOW_BYTES)
        self._sent_bytes = self._marked_bytes = self._acked_bytes = 0
        self._mark_due_at = self._acked_at = -math.inf
        self.is_blocked = False
        """Whether only urgent messages may be sent."""
        self._has_backlog = False
        self._latency_s = math.inf
        """The round-trip time without queueing."""
        self._marks: deque[_Mark] = deque()
        self._samples: deque[_Sample] = deque(maxlen=SAMPLES_MAX)

    def take(self, bytes_max: int, now: float) -> list[bytes]:
        """Dequeue the frames that may be written now.

        Args:
            bytes_max: About how many bytes to return at most.
            now: The monotonic time.

        Returns:
            The frames, followed by a mark if one is due. None are returned while `is_blocked`,
            unless they are urgent.
        """
        spacing_bytes = self._spacing_bytes
        frames = self._lanes.take(min(bytes_max, spacing_bytes), is_blocked=self.is_blocked)
        sent_bytes = self._sent_bytes = self._sent_bytes + sum(map(len, frames))
        self.is_blocked = sent_bytes - self._acked_bytes >= self.window_bytes
        if sent_bytes - self._marked_bytes >= spacing_bytes or now >= self._mark_due_at:
            frames.append(self._mark(now))
        if self._has_backlog:
            self._has_backlog = self._lanes.has_frames
        return frames

    def _mark(self, now: float) -> bytes:
        """Return a frame that asks the peer to acknowledge everything that was taken so far."""
        offset = self._marked_bytes = self._sent_bytes
        self._marks.append(_Mark(offset, now, offset - self._acked_bytes, self._has_backlog))
        self._mark_due_at, self._has_backlog = now + MARK_INTERVAL_S, True
        return number_frame(Kind.PING, FIRST_MARK + offset)

    def on_ack(self, number: int, now: float) -> None:
        """Record that the peer has read a mark and all earlier ones, and resize the window."""
        mark = None
        while self._marks and self._marks[0].offset <= number - FIRST_MARK:
            mark = self._marks.popleft()
        if mark is None:
            return
        read_bytes = mark.offset - self._acked_bytes
        bytes_per_s = read_bytes / max(now - self._acked_at, 1e-6)
        self._acked_bytes, self._acked_at = mark.offset, now
        self._latency_s = min(self._latency_s, now - mark.sent_at)
        if mark.is_sample:
            self._samples.append(_Sample(bytes_per_s, now - mark.sent_at, mark.ahead_bytes))
        if len(self._samples) >= SAMPLES_MIN:
            self._resize(read_bytes)
        self.is_blocked = self._sent_bytes - self._acked_bytes >= self.window_bytes

    def _resize(self, read_bytes: int) -> None:
        samples = self._samples
        bytes_per_s = median_high(sample.bytes_per_s for sample in samples)
        if len(samples) == SAMPLES_MAX:
            # A delay that queueing explains for none of the samples means a longer path.
            unexplained_s = min(s.round_trip_s - s.ahead_bytes / bytes_per_s for s in samples)
            self._latency_s = max(self._latency_s, unexplained_s)
        window_bytes = int(bytes_per_s * (2 * self._latency_s + QUEUEING_S))
        # As in TCP's slow start, so that one burst of delayed acks cannot flood a slow link.
        window_bytes = min(window_bytes, self.window_bytes + GROWTH_RATIO * read_bytes)
        if bytes_per_s < FAULTY_BYTES_PER_S:
            window_bytes = max(window_bytes, SOCKET_BYTES)
        self._set_window(max(window_bytes, MARKS_PER_WINDOW * SPACING_BYTES_MIN))

    def _set_window(self, window_bytes: int) -> None:
        self.window_bytes = window_bytes
        self._spacing_bytes = min(window_bytes // MARKS_PER_WINDOW, SPACING_BYTES_MAX)
        self._lanes.limit_chunks(self._spacing_bytes)
