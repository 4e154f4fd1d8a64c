"""Cluster time as one host sees it: `group.time`.

The leader reports the time about once a second (`time_keeper.py`). In between, and during a network
partition, the host advances it with its own monotonic clock.
"""

import heapq
from collections.abc import Callable
from contextvars import Context
from typing import Final

from quorate.core.machine.timekeeping import TimeRecord
from quorate.core.system.clock import NO_TIMER, Clock, Scheduler

# --------------------------------------------------------------------------------------------------
# Cluster time as one host sees it: `group.time`.

ASK_TIME: Final = "time.ask"
SLEW_RATIO: Final = 0.02
"""A host that is ahead of the leader slows down by at most this ratio, so a delayed report cannot
set its time back.
"""
STAND_STILL_MAX_MS: Final = 1000
"""A host that is further ahead of a new era has counted time that the cluster has not."""
LAG_IGNORED_MS: Final = 2000
"""Each start can leave cluster time slightly behind Unix time. Conversions ignore a lag up to this,
so that a time which a program gave is shown unchanged. It may then be late, but never early."""
REPORT_DELAY_MS: Final = 100
"""A host's time lags the leader's by the delay of the reports, which is normally less than this."""
SLEEP_MAX_S: Final = 1.0


class ClusterTime:
    """The clock for durations that must survive leader changes and restarts.

    Args:
        clock: This host's clocks.
        record: Returns the replicated time in this host's copy of the state.
    """

    def __init__(self, clock: Clock, record: Callable[[], TimeRecord]) -> None:
        self._clock = clock
        self._record = record
        self._era = 0
        self._offset_ms = 0.0
        """Cluster time minus the monotonic clock."""
        self._reported_at = 0.0
        self._highest_ms = 0
        self.on_report: Callable[[], None] = lambda: None
        """Called after each report of the leader, which may have corrected the time."""

    @property
    def era(self) -> int:
        """The era in which this host is counting; 0 until a leader has reported the time."""
        return self._era if self._era >= self._record().era else 0

    @property
    def has_begun(self) -> bool:
        """False until this host has learned of the group's first tick."""
        return bool(self._era or self._record().era)

    @property
    def is_stale(self) -> bool:
        """True from a restart until a leader reports the time, which may then jump ahead."""
        return self.has_begun and not self.era

    def now_ms(self) -> int:
        """Return the cluster time in milliseconds.

        After a restart it stays at the stored time until the host hears from a leader. In a group
        that has no cluster time yet it is this host's wall clock.
        """
        record = self._record()
        if self._era and self._era >= record.era:
            ms = max(record.ms, int(self._offset_ms + 1000 * self._clock.monotonic()))
        elif record.era:
            ms = record.ms
        else:
            return int(1000 * self._clock.wall())
        if ms > self._highest_ms:
            self._highest_ms = ms
        return self._highest_ms

    def to_wall_ms(self, ms: int) -> int:
        """Convert a cluster time to Unix milliseconds, by the wall clocks of a majority."""
        return ms + self._wall_offset_ms()

    def from_wall_ms(self, ms: int) -> int:
        """Convert Unix milliseconds to a cluster time, by the wall clocks of a majority."""
        return ms - self._wall_offset_ms()

    def seconds_until(self, ms: int) -> float:
        """Return how long to sleep before checking again whether cluster time has reached `ms`."""
        return min(max(0.0, (ms - self.now_ms()) / 1000), SLEEP_MAX_S)

    def follow(self, era: int, ms: int) -> None:
        """Take the leader's report that the time in `era` is at least `ms`."""
        now = self._clock.monotonic()
        offset_ms = ms - 1000 * now
        if era < self._era:
            return
        if era == self._era:
            slowest_ms = self._offset_ms - 1000 * SLEW_RATIO * min(now - self._reported_at, 1.0)
            offset_ms = max(offset_ms, slowest_ms)
        elif self._highest_ms > ms + STAND_STILL_MAX_MS:
            self._highest_ms = ms
        self._era, self._offset_ms, self._reported_at = era, offset_ms, now
        self.on_report()

    def _wall_offset_ms(self) -> int:
        record = self._record()
        if record.wall_offset_ms is not None:
            return 0 if 0 <= record.wall_offset_ms <= LAG_IGNORED_MS else record.wall_offset_ms
        return int(1000 * self._clock.wall()) - self.now_ms() if self.has_begun else 0


# --------------------------------------------------------------------------------------------------
# Calls functions at cluster times: `group.timers`.
#
# All waits of a host share one heap and one timer of the scheduler, which is set for the earliest
# of them. A report of the leader can correct the time, so each report moves that one timer.
#
# Invariants: a function is never called before this host's cluster time has reached its time.

CALLS_AT_ONCE: Final = 100
"""How many functions are called before other work of the host gets its turn."""
CANCELLED_MIN_TIMERS: Final = 64
"""Fewer cancelled timers stay in the heap until they reach its top."""
DELAY_MIN_S: Final = 0.001
DELAY_MAX_S: Final = 86_400.0


class ClusterTimer:
    """A call that `ClusterTimers.call_at` has scheduled."""

    __slots__ = ("_on_cancel", "callback")

    def __init__(self, callback: Callable[[], object], on_cancel: Callable[[], None]) -> None:
        self.callback: Callable[[], object] | None = callback
        """None once it was called or cancelled."""
        self._on_cancel = on_cancel

    def cancel(self) -> None:
        """Prevent the call. Safe to call twice, and after the call."""
        if self.callback is not None:
            self.callback = None
            self._on_cancel()


class ClusterTimers:
    """The waits for a cluster time on one host."""

    def __init__(self, time: ClusterTime, scheduler: Scheduler) -> None:
        self._time = time
        self._scheduler = scheduler
        self._heap: list[tuple[int, int, ClusterTimer]] = []
        self._number = self._waiting = 0
        self._timer = NO_TIMER
        self._stopped = False
        self._context = Context()
        """The shared timer must not carry the context variables of the caller that set it."""
        time.on_report = self.reschedule

    def call_at(self, ms: int, callback: Callable[[], object]) -> ClusterTimer:
        """Call `callback` once the cluster time is at least `ms`, but never from within this call.

        Args:
            ms: The cluster time. Calls for the same time are made in the order of their requests.
            callback: The function. It must not block.

        Returns:
            A handle that cancels the call.
        """
        timer = ClusterTimer(callback, self._on_cancel)
        self._number += 1
        self._waiting += 1
        heapq.heappush(self._heap, (ms, self._number, timer))
        if self._heap[0][2] is timer:
            self.reschedule()
        return timer

    def _on_cancel(self) -> None:
        self._waiting -= 1
        if not self._waiting:
            self.reschedule()
        elif len(self._heap) > 2 * self._waiting + CANCELLED_MIN_TIMERS:
            self._heap = [entry for entry in self._heap if entry[2].callback is not None]
            heapq.heapify(self._heap)

    def reschedule(self) -> None:
        """Set the shared timer again, because the time or the earliest wait may have changed."""
        self._timer.cancel()
        self._timer = NO_TIMER
        while self._heap and self._heap[0][2].callback is None:
            heapq.heappop(self._heap)
        if not self._heap or self._stopped:
            return
        left_s = (self._heap[0][0] - self._time.now_ms()) / 1000
        # Without an era the time stands still or follows the wall clock, and no report arrives.
        longest_s = DELAY_MAX_S if self._time.era else SLEEP_MAX_S
        delay_s = max(DELAY_MIN_S, min(left_s, longest_s))
        self._timer = self._context.copy().run(self._scheduler.call_later, delay_s, self._fire)

    def _fire(self) -> None:
        self._timer, now_ms = NO_TIMER, self._time.now_ms()
        try:
            for _ in range(CALLS_AT_ONCE):
                if not self._heap or self._heap[0][0] > now_ms or self._stopped:
                    break
                timer = heapq.heappop(self._heap)[2]
                callback, timer.callback = timer.callback, None
                if callback is not None:
                    self._waiting -= 1
                    callback()
        finally:
            self.reschedule()

    def stop(self) -> None:
        """Make no further calls."""
        self._stopped = True
        self.reschedule()
