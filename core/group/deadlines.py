"""Enforces the deadlines of all calls on a host with one coarse timer.

A timer for each call would cost more than the rest of the call. Deadlines are grouped into buckets
of `GRANULARITY_S`, and a sweep runs once per bucket width while any call is waiting. A call ends at
most two bucket widths after its deadline, and never before it. Only a burst takes longer, because
it is spread over iterations of the event loop.
"""

from itertools import islice
from typing import Protocol

from quorate.core.system.clock import NO_TIMER, Clock, Scheduler

GRANULARITY_S = 0.02
SWEEP_CALLS_MAX = 1000
"""The calls that one sweep ends. Their callers all handle their errors in the next iteration."""


class Expirable(Protocol):
    """An object with a deadline."""

    def on_deadline(self, now: float) -> None:
        """Called once, soon after the deadline, unless the item was removed."""
        ...


class Watcher(Protocol):
    """An object that is called on every sweep, for example to resend commands."""

    def on_sweep(self, now: float) -> bool:
        """Do any work that is due, and return True to request another sweep."""
        ...


Bucket = dict[Expirable, None]


class Deadlines:
    """Calls grouped by deadline. The timer stops while nothing is waiting.

    `add` returns the bucket. A call that finishes early removes itself with `bucket.pop(item,
    None)`.
    """

    def __init__(self, clock: Clock, scheduler: Scheduler) -> None:
        self.clock = clock
        self._scheduler = scheduler
        self._per_second = 1.0 / GRANULARITY_S
        self._buckets: dict[int, Bucket] = {}
        self._watchers: list[Watcher] = []
        self._timer = NO_TIMER
        self._stopped = False
        self._expired_total = 0
        self._sweeps_total = 0

    def add(self, deadline: float, item: Expirable) -> Bucket:
        """Schedule `item.on_deadline` for the first sweep after `deadline` (monotonic seconds)."""
        tick = int(deadline * self._per_second) + 1
        bucket = self._buckets.get(tick)
        if bucket is None:
            bucket = self._buckets[tick] = {}
        bucket[item] = None
        if self._timer is NO_TIMER:
            self.wake()
        return bucket

    def watch(self, watcher: Watcher) -> None:
        """Call `watcher.on_sweep` at every sweep from now on."""
        self._watchers.append(watcher)

    def wake(self) -> None:
        """Schedule a sweep unless one is scheduled."""
        if self._timer is NO_TIMER and not self._stopped:
            self._timer = self._scheduler.call_later(GRANULARITY_S, self._sweep)

    def _sweep(self) -> None:
        self._timer = NO_TIMER
        self._sweeps_total += 1
        now = self.clock.monotonic()
        tick_now = int(now * self._per_second)
        due = (self._buckets[tick] for tick in sorted(self._buckets) if tick <= tick_now)
        expired = list(
            islice(((bucket, item) for bucket in due for item in bucket), SWEEP_CALLS_MAX)
        )
        if len(expired) == SWEEP_CALLS_MAX:
            self._timer = self._scheduler.call_later(0, self._sweep)
        wanted = False
        for watcher in self._watchers:
            wanted = watcher.on_sweep(now) or wanted
        for bucket, item in expired:
            if item in bucket:  # a callback may remove other items
                del bucket[item]
                self._expired_total += 1
                item.on_deadline(now)
        self._buckets = {tick: bucket for tick, bucket in self._buckets.items() if bucket}
        if wanted or self._buckets:
            self.wake()

    def stop(self) -> None:
        """Stop the timer permanently."""
        self._stopped = True
        self._timer.cancel()
        self._timer = NO_TIMER

    def statistics(self) -> dict[str, object]:
        """Return the counters and the number of waiting calls."""
        return {
            "waiting": sum(len(bucket) for bucket in self._buckets.values()),
            "buckets": len(self._buckets),
            "expired_total": self._expired_total,
            "sweeps_total": self._sweeps_total,
            "timer_running": self._timer is not NO_TIMER,
        }
