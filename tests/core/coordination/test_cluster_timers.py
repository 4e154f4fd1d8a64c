"""Waits for a cluster time share one timer, follow corrections, and never end early."""

import heapq
from itertools import count

from hypothesis import given
from hypothesis import strategies as st

from quorate.core.group.cluster_time import CALLS_AT_ONCE, ClusterTime, ClusterTimers
from quorate.core.machine.timekeeping import TimeRecord


class Scheduled:
    def __init__(self, callback):
        self.callback = callback

    def cancel(self):
        self.callback = None


class Host:
    """A clock and a scheduler that the test advances."""

    def __init__(self, era=1):
        self.now, self.wall_s, self.wakeups = 0.0, 0.0, 0
        self._queue, self._numbers = [], count()
        self.time = ClusterTime(self, lambda: TimeRecord(era=era))
        self.timers = ClusterTimers(self.time, self)
        if era:
            self.time.follow(era, 0)

    def monotonic(self):
        return self.now

    def wall(self):
        return self.now + self.wall_s

    def call_later(self, delay_s, callback):
        scheduled = Scheduled(callback)
        heapq.heappush(self._queue, (self.now + delay_s, next(self._numbers), scheduled))
        return scheduled

    def advance(self, seconds):
        until = self.now + seconds
        while self._queue and self._queue[0][0] <= until:
            self.now, _, scheduled = heapq.heappop(self._queue)
            if scheduled.callback is not None:
                self.wakeups += 1
                scheduled.callback()
        self.now = until


def test_timers_sleep_until_the_first_is_due_and_fire_in_batches():
    host, called = Host(), []
    for number in range(1000):
        host.timers.call_at(3_600_000, lambda number=number: called.append(number))
    host.advance(3599)
    assert host.wakeups == 0
    host.advance(2)
    assert called == list(range(1000))
    assert host.wakeups == 1000 // CALLS_AT_ONCE


def test_a_group_without_cluster_time_notices_a_jump_of_the_wall_clock():
    host, called = Host(era=0), []
    host.timers.call_at(3_600_000, lambda: called.append(1))
    host.wall_s = 3600
    host.advance(1.1)
    assert called


def test_cancelled_timers_do_not_pile_up():
    host = Host()
    host.timers.call_at(1000, print)
    for _ in range(1000):
        host.timers.call_at(2000, print).cancel()
    assert len(host.timers._heap) < 100


ACTIONS = st.tuples(st.sampled_from(["wait", "cancel", "pass", "report"]), st.integers(0, 20_000))


@given(st.lists(ACTIONS, max_size=40))
def test_each_call_is_made_at_its_time_however_the_time_is_corrected(actions):
    host, waiting, era = Host(), {}, 1

    def fire(number):
        assert host.time.now_ms() >= waiting.pop(number)[0]

    for number, (action, ms) in enumerate(actions):
        if action == "wait":
            waiting[number] = ms, host.timers.call_at(ms, lambda number=number: fire(number))
        elif action == "cancel" and waiting:
            waiting.pop(list(waiting)[ms % len(waiting)])[1].cancel()
        elif action == "pass":
            host.advance(ms / 10_000)
        elif action == "report":
            era += ms % 2
            host.time.follow(era, ms)
        now_ms = host.time.now_ms()
        host.advance(0.003)
        assert all(ms > now_ms for ms, _ in waiting.values())
