"""Brings the digest trees of many stores up to date without holding the event loop."""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from quorate.consistency.merkle.ports import Replica
from quorate.core.system.clock import Scheduler

HASHED_MAX_PAGES = 1024
"""The approximate limit per loop iteration. It equals four fully changed trees."""
SETTLED_MAX_KEYS = 512
"""Changed keys that are taken into the trees in one turn."""
FOLLOWING_MAX_TURNS = 20
"""After this many turns, new changes are left out: writers may be faster than the slices."""
SETTLING_MAX_TURNS = 2000
"""After this many turns the rest is settled at once: other exchanges may keep adding keys."""
Done = Callable[[dict[int, int]], None]


@dataclass(eq=False, repr=False)
class TreeHasher:
    """Hashes the trees of `data` in slices, for as long as `is_running()`."""

    data: Replica
    scheduler: Scheduler
    is_running: Callable[[], bool]

    def then(self, stores: Iterable[str], done: Done) -> None:
        """Hash the changed pages of `stores`, then call `done`: at once if there are few.

        `done` receives the vector of the updates that the trees are known to contain.
        """
        self._slice(deque(stores), done, 0, {})

    def _slice(self, left: deque[str], done: Done, turns: int, applied: dict[int, int]) -> None:
        if not self.is_running():
            return
        if not (resume := turns >= FOLLOWING_MAX_TURNS):
            applied = dict(self.data.applied)
        keys_max = SETTLED_MAX_KEYS if turns < SETTLING_MAX_TURNS else None
        is_settled = self.data.settle(keys_max, resume=resume)
        known = self.data.stores()
        pages = 0
        while is_settled and left and pages < HASHED_MAX_PAGES:
            store = left.popleft()
            if store in known:
                pages += self.data.tree(store).rehash()
        if left or not is_settled:
            self.scheduler.call_soon(lambda: self._slice(left, done, turns + 1, applied))
        else:
            done(applied)
