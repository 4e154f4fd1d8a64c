"""Spreads work on many items over several iterations of the event loop."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

SLICE_ITEMS_MAX: Final = 256


def in_slices[T](
    loop: asyncio.AbstractEventLoop,
    items: deque[T],
    action: Callable[[T], None],
    on_done: Callable[[], None] = lambda: None,
) -> None:
    """Apply `action` to one slice of the items now, and to another in each later iteration.

    Args:
        loop: The host's event loop.
        items: The items, which this function removes.
        action: Called with each item.
        on_done: Called after the last item.
    """
    for _ in range(min(SLICE_ITEMS_MAX, len(items))):
        action(items.popleft())
    if items:
        loop.call_soon(in_slices, loop, items, action, on_done)
    else:
        on_done()
