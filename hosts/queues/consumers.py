"""Records which queues one process takes jobs from, for the dashboard and the health check.

A registry is kept in memory, and never affects who gets a job.
"""

from collections import Counter
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager
from itertools import islice
from typing import Final, Literal, NamedTuple

from quorate.core.structures.dicts import drop_oldest

Kind = Literal["work", "take", "poll"]
"""`work()`, `take()`, or `take(wait=False)`."""
KEPT_S: Final[dict[Kind, float]] = {"take": 60.0, "poll": 600.0}
"""How long a process still counts as a consumer after it last asked for a job."""
CONSUMERS_MAX: Final = 2000
"""The number of stages that a registry reports."""

_Stage = tuple[str, int]


class Consumer(NamedTuple):
    """How one process takes the jobs of one stage of a queue."""

    queue: str
    stage: int
    kind: Kind
    concurrency: int
    """The sum over its `work()` calls, or 0."""
    idle_s: float
    """The time since it last asked for a job. It is 0 while it waits or works."""

    def after(self, seconds: float) -> Consumer | None:
        """Return what is known this much later, or None if it no longer counts."""
        if self.kind == "work":
            return self
        idle_s = self.idle_s + seconds
        return self._replace(idle_s=idle_s) if idle_s < KEPT_S[self.kind] else None


class ConsumerRegistry:
    """The consumers of one process. `now` is a monotonic clock."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._slots: Counter[_Stage] = Counter()
        self._waits: Counter[_Stage] = Counter()
        self._asked: dict[_Stage, tuple[float, Kind]] = {}
        """Ordered by the time of the last request."""
        self.process = 0
        """The `process` of the running jobs of this process, or 0 if that is unknown."""
        self.on_change: Callable[[], object] = lambda: None
        """Called when a consumer is added, or the concurrency changes."""

    @contextmanager
    def working(self, queue: str, stages: Iterable[int]) -> Generator[None]:
        """Count a `work()` call. `stages` has the stage of each of its slots."""
        slots = Counter((queue, stage) for stage in stages)
        self._slots += slots
        self.on_change()
        try:
            yield
        finally:
            self._slots -= slots
            self.on_change()

    @contextmanager
    def taking(self, queue: str, stage: int, *, wait: bool = True) -> Generator[None]:
        """Count a request for a job, while it lasts and for `KEPT_S` afterwards."""
        key = (queue, stage)
        self._waits[key] += 1
        self.asked(queue, stage, wait=wait)
        try:
            yield
        finally:
            self.asked(queue, stage, wait=wait)
            self._waits[key] -= 1
            if not self._waits[key]:
                del self._waits[key]

    def asked(self, queue: str, stage: int, *, wait: bool) -> None:
        """Count a request for a job that has just been made."""
        now = self._now()
        last = self._asked.pop((queue, stage), None)
        self._asked[queue, stage] = now, "take" if wait else "poll"
        drop_oldest(self._asked, CONSUMERS_MAX)
        if last is None or now - last[0] >= KEPT_S[last[1]]:
            self.on_change()

    def consumers(self) -> list[Consumer]:
        """Return one consumer for each stage. `work()` hides the other kinds."""
        found = {key: Consumer(*key, "work", slots, 0.0) for key, slots in self._slots.items()}
        for key, (at, kind) in self._asked.items():
            idle_s = 0.0 if key in self._waits else self._now() - at
            if one := Consumer(*key, kind, 0, 0.0).after(idle_s):
                found.setdefault(key, one)
        return list(islice(found.values(), CONSUMERS_MAX))
