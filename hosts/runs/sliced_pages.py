"""Reads pages that can take too long for one iteration of the event loop."""

import asyncio
from collections.abc import Generator

from quorate.core.calls.pagination import Page

type Slices[T] = Generator[None, None, Page[T]]
"""Reads a page, and yields whenever other tasks should run."""


def read_at_once[T](slices: Slices[T]) -> Page[T]:
    """Read a page without a pause, so that it shows one moment."""
    try:
        while True:
            next(slices)
    except StopIteration as end:
        return end.value


async def read_in_slices[T](slices: Slices[T]) -> Page[T]:
    """Read a page, and let other tasks run between the slices."""
    try:
        while True:
            next(slices)
            await asyncio.sleep(0)
    except StopIteration as end:
        return end.value
