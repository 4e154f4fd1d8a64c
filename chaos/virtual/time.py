"""Virtual time: one event queue, with a clock and a scheduler on it for each process.

Everything happens through this queue, and simultaneous events run in the order in which they were
scheduled. A host's clock may run fast or slow. A paused host runs nothing until it resumes, and the
events of a killed host never run. No real clock or randomness is used.
"""

import heapq
import math
import sys
from collections.abc import Callable
from enum import Enum, auto
from functools import partial

Act = Callable[[], object]

TURN_COST_S = 20e-6
"""The cost of `call_soon`, so that time advances even during a busy loop."""

EPOCH_S = 1.7e9
"""The wall clock time at the start of a simulation."""

APPLICATION_CLOCKS = frozenset(
    f"quorate.{module}"
    for module in """
    chaos.virtual.loop chaos.virtual.stdlib_patches consistency.versions.hlc
    consistency.cache.cache_lookup consistency.cache.cache_watcher core.coordination.guards.circuit
    core.coordination.guards.local_quota hosts.queues.maintenance
    core.group.cluster_time core.group.request_id_expiry core.group.time_keeper
    hosts.agents.reminders.timers hosts.runs.execution hosts.runs.replay.scheduler
    hosts.runs.replay.sequencer hosts.runs.waits hosts.topics.background
    """.split()  # noqa: SIM905
)
"""The modules whose monotonic clock counts skipped time. They share no reading with the others."""


class SkipEffect(Enum):
    """What a skip of time does about a timer; see `time_skip.py`."""

    IGNORES = auto()
    HASTENS = auto()
    """The timer counts the skipped time, and may fire late."""
    STOPS = auto()
    """The timer counts the skipped time, and the skip stops for it."""


class Event:
    """A scheduled call, which is also its timer handle."""

    skip = SkipEffect.IGNORES
    is_cancelled: Callable[[], bool] = bool
    """Whether the loop's own handle was cancelled."""

    def __init__(self, act: Act) -> None:
        self.act: Act | None = act

    def cancel(self) -> None:
        self.act = None


class EventQueue:
    """The simulation's true time, in seconds, and its scheduled events."""

    def __init__(self) -> None:
        self.now = 0.0
        self.skipped_s = 0.0
        """The time that has passed for the application alone."""
        self.count = 0
        self._heap: list[tuple[float, int, Event]] = []
        self._order = 0

    def after(self, delay_s: float, act: Act) -> Event:
        """Run `act` after `delay_s` seconds."""
        event = Event(act)
        self._order += 1
        at = self.now + delay_s if delay_s > 0 else self.now
        heapq.heappush(self._heap, (at, self._order, event))
        return event

    def work(self, seconds: float) -> None:
        """Make the current event take `seconds`, which delays any events due meanwhile."""
        self.now += seconds

    def next_stop_s(self) -> float:
        """Return the seconds until the next timer that stops a skip."""
        times = (
            at
            for at, _, event in self._heap
            if event.skip is SkipEffect.STOPS and not event.is_cancelled()
        )
        return min(times, default=math.inf) - self.now

    def skip(self, seconds: float) -> None:
        """Let time pass for the application alone."""
        self.skipped_s += seconds
        self._heap[:] = sorted(
            (at - seconds * (event.skip is not SkipEffect.IGNORES), order, event)
            for at, order, event in self._heap
        )

    def run_until(self, end: float, done: Callable[[], bool] | None = None) -> None:
        """Run events until time `end`, or until `done()` is true after an event."""
        heap = self._heap
        while heap and heap[0][0] <= end:
            at, _, event = heapq.heappop(heap)
            act = event.act
            if act is None:
                continue
            event.act = None
            if at > self.now:
                self.now = at
            self.count += 1
            act()
            if done is not None and done():
                return
        self.now = max(self.now, end)


class Incarnation:
    """The lifetime of one process, which is running, paused or ended."""

    def __init__(self, queue: EventQueue, *, clock_rate: float, clock_offset_s: float) -> None:
        self._queue = queue
        self._rate = clock_rate
        self._offset_s = clock_offset_s
        self._held: list[Act] = []
        self.over = False
        self.paused = False

    # --- the clock ------------------------------------------------------------------------------

    def monotonic(self) -> float:
        return self._offset_s + self._queue.now * self._rate

    def wall(self) -> float:
        return EPOCH_S + self.monotonic()

    # --- the scheduler --------------------------------------------------------------------------

    def call_soon(self, callback: Act) -> Event:
        return self._queue.after(TURN_COST_S, partial(self.run, callback))

    def call_later(self, delay_s: float, callback: Act) -> Event:
        return self._queue.after(delay_s / self._rate, partial(self.run, callback))

    def run(self, act: Act) -> None:
        """Run `act` now. Defer it if the process is paused, and drop it if the process has
        ended.
        """
        if self.over:
            return
        if self.paused:
            self._held.append(act)
        else:
            act()

    def pause(self) -> None:
        self.paused = True

    def resume(self) -> None:
        """Resume the process and run the deferred events in order."""
        self.paused = False
        held, self._held = self._held, []
        for act in held:
            self._queue.after(0.0, lambda act=act: self.run(act))

    def end(self) -> None:
        self.over = True
        self._held.clear()


class MachineClock:
    """A machine's clock, which is `skew_s` ahead of true time and runs at `rate`."""

    def __init__(self, queue: EventQueue, *, skew_s: float, rate: float) -> None:
        self._queue = queue
        self.rate = rate
        self.skew_s = skew_s
        self._skew_of_birth_s = skew_s

    def wall(self) -> float:
        return EPOCH_S + self._queue.now * self.rate + self._queue.skipped_s + self.skew_s

    def jump(self, seconds: float) -> None:
        """Shift the wall clock by `seconds`."""
        self.skew_s += seconds

    @property
    def ahead_s(self) -> float:
        """The sum of all jumps since the last repair."""
        return self.skew_s - self._skew_of_birth_s

    def repair(self) -> None:
        """Undo all jumps."""
        self.skew_s = self._skew_of_birth_s


class Process(Incarnation):
    """A process that uses its machine's wall clock."""

    def __init__(self, queue: EventQueue, hardware: MachineClock, *, clock_offset_s: float) -> None:
        super().__init__(queue, clock_rate=hardware.rate, clock_offset_s=clock_offset_s)
        self._hardware = hardware
        self.around: Callable[[Act], object] = lambda act: act()
        """Wraps every callback of this process, to run it in the process's event loop."""

    def run(self, act: Act) -> None:
        """Like `Incarnation.run`, but inside the process's event loop."""
        if self.over or self.paused:
            super().run(act)
        else:
            self.around(act)

    def wall(self) -> float:
        return self._hardware.wall()


class SkippingProcess(Process):
    """A process whose clock shows skipped time to the `APPLICATION_CLOCKS`."""

    def monotonic(self) -> float:
        queue = self._queue
        now = self._offset_s + queue.now * self._rate
        if queue.skipped_s and sys._getframe(1).f_globals["__name__"] in APPLICATION_CLOCKS:  # pyright: ignore[reportPrivateUsage]
            return now + queue.skipped_s
        return now
