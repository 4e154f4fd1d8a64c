"""All expired calls end, whatever one of them does while it is ending."""

from collections import Counter
from typing import Any

from quorate.chaos.virtual.time import EventQueue, Incarnation
from quorate.core.group.deadlines import Deadlines


class Call:
    """A call that takes itself, and another one, out of the bucket when it ends."""

    def __init__(self, other: Call | None = None) -> None:
        self.other = other
        self.bucket: dict[Any, None] = {}
        self.ended = 0

    def on_deadline(self, now: float) -> None:
        self.ended += 1
        self.bucket.pop(self, None)
        if self.other is not None:
            self.other.bucket.pop(self.other, None)


def test_a_call_that_ends_may_take_itself_and_others_out() -> None:
    queue = EventQueue()
    life = Incarnation(queue, clock_rate=1.0, clock_offset_s=0.0)
    deadlines = Deadlines(life, life)
    spared = Call()
    calls = [Call(), Call(spared), spared, Call()]
    for call in calls:
        call.bucket = deadlines.add(0.5, call)
    queue.run_until(2.0)
    assert [call.ended for call in calls] == [1, 1, 0, 1]
    assert deadlines.statistics()["waiting"] == 0


def test_one_call_that_waits_long_keeps_no_buckets_of_others():
    queue = EventQueue()
    life = Incarnation(queue, clock_rate=1.0, clock_offset_s=0.0)
    deadlines, long = Deadlines(life, life), Call()
    deadlines.add(60.0, long)
    for tenth in range(1, 100):
        deadlines.add(life.monotonic() + 30.0, Call()).clear()
        queue.run_until(tenth / 10)
    assert deadlines.statistics()["buckets"] == 1
    queue.run_until(61.0)
    assert long.ended == 1


def test_a_burst_expires_in_batches_without_delay():
    queue = EventQueue()
    life = Incarnation(queue, clock_rate=1.0, clock_offset_s=0.0)
    deadlines, sweeps = Deadlines(life, life), Counter()

    class CountedCall:
        def on_deadline(self, now):
            sweeps[deadlines.statistics()["sweeps_total"]] += 1

    for _ in range(5500):
        deadlines.add(0.5, CountedCall())
    queue.run_until(0.55)
    assert list(sweeps.values()) == [1000] * 5 + [500]
