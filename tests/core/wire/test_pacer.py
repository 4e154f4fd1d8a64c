"""The pacer keeps a connection busy, and the queue in front of urgent messages short."""

import heapq
import math
from itertools import count

import pytest

from quorate.core.wire import pacer as module
from quorate.core.wire.frames import HEADER_BYTES, Kind, number_of
from quorate.core.wire.limits import Lane, WireLimits
from quorate.core.wire.pacer import Pacer
from quorate.core.wire.send_queues import SendQueues


class Path:
    """A link with unlimited buffers, and a sender that always has a backlog."""

    def __init__(self, bytes_per_s, round_trip_s):
        self.bytes_per_s, self.round_trip_s = bytes_per_s, round_trip_s
        self.iteration_s = 0.0
        """The receiver reads only at multiples of this time."""
        self.lanes = SendQueues(WireLimits())
        self.pacer = Pacer(self.lanes)
        self.now = self.busy_until = 0.0
        self.acks, self.order = [], count()
        self.lanes.put(b"heartbeat", Lane.URGENT)
        self.write()
        self.acknowledge()

    def write(self):
        frames = self.pacer.take(32 * 1024, self.now)
        for frame in frames:
            self.busy_until = max(self.busy_until, self.now) + len(frame) / self.bytes_per_s
            if frame[4] == Kind.PING:
                at = self.busy_until + self.round_trip_s
                if self.iteration_s:
                    at = math.ceil(at / self.iteration_s) * self.iteration_s
                heapq.heappush(self.acks, (at, next(self.order), number_of(frame[HEADER_BYTES:])))
        return sum(map(len, frames))

    def acknowledge(self):
        at, _, number = heapq.heappop(self.acks)
        self.now = max(self.now, at)
        self.pacer.on_ack(number, self.now)

    def run(self, seconds):
        """Return the share of the bandwidth that was used, and the longest queue in seconds."""
        began, queue_s, sent = self.now, 0.0, (self.busy_until - self.now) * self.bytes_per_s
        while self.now < began + seconds:
            while self.busy_until < self.now + 2:  # even these buffers end
                if self.lanes.queued_bytes[Lane.CALLS] < 200_000:
                    self.lanes.put(bytes(200_000), Lane.CALLS)
                if not (written := self.write()):
                    break
                sent += written
            queue_s = max(queue_s, self.busy_until - self.now)
            self.acknowledge()
        arrived = sent / self.bytes_per_s - max(0.0, self.busy_until - self.now)
        return arrived / (self.now - began), queue_s


@pytest.mark.parametrize("bytes_per_s", [300e3, 2e6, 50e6])
@pytest.mark.parametrize("round_trip_s", [0.0005, 0.02, 0.2])
def test_a_link_is_busy_and_its_queue_is_short(bytes_per_s, round_trip_s):
    path = Path(bytes_per_s, round_trip_s)
    path.run(2)
    used, queue_s = path.run(2)
    assert used > 0.95
    assert queue_s < 1.5 * round_trip_s + 0.02 + 12_000 / bytes_per_s


def test_without_a_window_the_queue_is_long(monkeypatch):
    monkeypatch.setattr(module, "QUEUEING_S", 100)  # the injected bug
    assert Path(2e6, 0.001).run(2)[1] > 1


@pytest.mark.parametrize(
    "change", [{"bytes_per_s": 300e3}, {"bytes_per_s": 50e6}, {"round_trip_s": 0.3}]
)
def test_the_window_follows_a_change_of_the_path(change):
    path = Path(2e6, 0.001)
    path.run(1)
    vars(path).update(change)
    path.run(3)
    used, queue_s = path.run(2)
    assert used > 0.9 and queue_s < 1.5 * path.round_trip_s + 0.06


def test_a_receiver_with_a_busy_loop_is_not_taken_for_a_slow_link():
    path = Path(20e6, 0.0005)
    path.iteration_s = 0.05
    path.run(0.5)
    assert path.run(2)[0] > 0.9


def test_urgent_messages_pass_a_full_window_and_lost_acks_are_made_up_for():
    path = Path(1e6, 0.001)
    path.run(1)
    while path.write():
        pass
    path.acks.clear()
    assert path.pacer.is_blocked
    path.lanes.put(b"heartbeat", Lane.URGENT)
    path.now += module.MARK_INTERVAL_S
    assert path.write()
    path.acknowledge()
    assert not path.pacer.is_blocked
