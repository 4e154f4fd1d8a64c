"""Limits the jobs that several `work` calls hold together, as Celery's prefetch count does.

Invariant: no slot gets a job while `limit` slots have one. Fetchers whose queues have jobs take
turns.
"""

from collections.abc import Callable

Wake = Callable[[], object]
"""The `wake` method of a fetcher, which also identifies the fetcher."""


class Capacity:
    """The number of jobs that the fetchers of several queues share."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.holders: set[object] = set()
        """The tasks of the slots that have a job."""
        self.requested = 0
        """How many jobs the takes in flight ask for."""
        self.blocked: dict[Wake, None] = {}
        """The fetchers that had no room when their turn came, oldest first."""

    @property
    def free(self) -> int:
        return max(0, self.limit - len(self.holders))

    def room_for(self, fetcher: Wake) -> int:
        """Return how many jobs a fetcher may ask for now."""
        is_next = next(iter(self.blocked), fetcher) == fetcher
        return max(0, self.free - self.requested) if is_next else 0

    def release(self, slot: object) -> None:
        """Record that a slot has no job."""
        self.holders.discard(slot)
        self.wake_next()

    def wake_next(self) -> None:
        """Let the oldest blocked fetcher check for room."""
        if self.blocked:
            next(iter(self.blocked))()
