"""Simulated links have a bandwidth and a window, and simulated disks can hang."""

import random

import pytest

from quorate.chaos.virtual.network import LinkProfile, Network
from quorate.chaos.virtual.storage.disk_model import DiskModel
from quorate.chaos.virtual.storage.memory_engine import MemoryEngine
from quorate.chaos.virtual.time import EventQueue, Incarnation
from quorate.chaos.virtual.transcript import Transcript
from quorate.core.wire.limits import WireLimits


class Receiver:
    def __init__(self, host_id: str, queue: EventQueue) -> None:
        self.id, self._queue = host_id, queue
        self.incarnation = Incarnation(queue, clock_rate=1, clock_offset_s=0)
        self.arrivals: list[float] = []

    def receive(self, peer: str, payload: bytes) -> None:
        self.arrivals.append(self._queue.now)

    def on_link(self, peer: str, *, up: bool) -> None:
        return


def transfer_s(weather: LinkProfile, bytes_per_s: float | None) -> float:
    """Return how long ten messages of 50 KB take."""
    queue = EventQueue()
    network = Network(queue, random.Random(0), Transcript(lambda: queue.now, None), weather)
    target = Receiver("b", queue)
    network.add(Receiver("a", queue))
    network.add(target)
    network.on_started("a")
    queue.run_until(1)
    network.links["a", "b"].fault.bytes_per_s = bytes_per_s
    for _ in range(10):
        assert network.send("a", "b", bytes(50_000))
    queue.run_until(60)
    assert len(target.arrivals) == 10
    return target.arrivals[-1] - 1


def test_bandwidth_limits_a_transfer() -> None:
    assert transfer_s(LinkProfile(), 100_000) == pytest.approx(5, rel=0.05)
    assert transfer_s(LinkProfile(), None) < 0.5


def test_a_large_window_fills_a_long_link() -> None:
    assert transfer_s(LinkProfile(0.075, 0.075), None) > 2
    wide = LinkProfile(0.075, 0.075, socket_bytes_max=1 << 20, limits=WireLimits())
    assert transfer_s(wide, None) < 0.2


def test_a_hung_disk_holds_the_commit_in_flight() -> None:
    queue, disk = EventQueue(), DiskModel(random.Random(0))
    engine = MemoryEngine(["table"], Incarnation(queue, clock_rate=1, clock_offset_s=0), disk)
    outcomes: list[Exception | None] = []
    writer = engine.writer()
    assert writer is not None
    writer.put("table", b"key", b"value")
    engine.commit(outcomes.append)
    disk.hung = True
    queue.run_until(100)
    assert (outcomes, engine.get("table", b"key")) == ([], None)
    disk.hung = False
    queue.run_until(100.1)
    assert (outcomes, engine.get("table", b"key")) == ([None], b"value")
