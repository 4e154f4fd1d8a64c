"""Brings the digest trees of many stores up to date without holding the event loop."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

from quorate.consistency.merkle.ports import Replica
from quorate.core.clock import Scheduler

HASHED_MAX_PAGES = 1024
"""The approximate limit per loop iteration. It equals four fully changed trees."""
SETTLED_MAX_KEYS = 512
"""Changed keys that are taken into the trees in one turn."""
SETTLING_MAX_TURNS = 200
"""After this many turns the rest is settled at once: writers may be faster than the slices."""


class TreeHasher:
    """Hashes the trees of `data` in slices, for as long as `is_running()`."""

    def __init__(self, data: Replica, scheduler: Scheduler, is_running: Callable[[], bool]) -> None:
        self._data, self._scheduler, self._is_running = data, scheduler, is_running

    def then(self, stores: Iterable[str], done: Callable[[], None]) -> None:
        """Hash the changed pages of `stores`, then call `done`: at once if there are few."""
        self._slice(deque(stores), done, 0)

    def _slice(self, left: deque[str], done: Callable[[], None], turns: int) -> None:
        if not self._is_running():
            return
        is_settled = self._data.settle(SETTLED_MAX_KEYS if turns < SETTLING_MAX_TURNS else None)
        known, pages = self._data.stores(), 0
        while is_settled and left and pages < HASHED_MAX_PAGES:
            store = left.popleft()
            if store in known:
                pages += self._data.tree(store).rehash()
        if left or not is_settled:
            self._scheduler.call_soon(lambda: self._slice(left, done, turns + 1))
        else:
            done()
