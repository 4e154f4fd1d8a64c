"""Makes the order of asyncio's sets depend on a seed instead of on memory addresses.

`as_completed` starts coroutines, and a task group cancels tasks, in the order of a set. That order
must vary between executions, as it does in production, yet be the same each time a seed is run.
"""

import random
from asyncio import taskgroups, tasks
from collections.abc import Generator, Iterable, Iterator, MutableSet
from contextlib import contextmanager


@contextmanager
def seeded_set_order(seed: int) -> Generator[None]:
    """Shadow the built-in `set` in asyncio's task modules for the duration of the block."""
    rng = random.Random(f"set order {seed}")

    class ShuffledSet(MutableSet[object]):
        def __init__(self, items: Iterable[object] = ()) -> None:
            self._items = dict.fromkeys(items)

        def __contains__(self, item: object) -> bool:
            return item in self._items

        def __len__(self) -> int:
            return len(self._items)

        def __iter__(self) -> Iterator[object]:
            items = list(self._items)
            rng.shuffle(items)
            return iter(items)

        def add(self, value: object) -> None:
            self._items[value] = None

        def discard(self, value: object) -> None:
            self._items.pop(value, None)

    for module in (tasks, taskgroups):
        vars(module)["set"] = ShuffledSet
    try:
        yield
    finally:
        for module in (tasks, taskgroups):
            del vars(module)["set"]
