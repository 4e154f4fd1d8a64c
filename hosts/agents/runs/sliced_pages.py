"""`LocalPages` for listings whose pages can take too long for one iteration of the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Generator
from typing import TypeVar

from quorate.core.pagination import LocalPages, Page

T = TypeVar("T")
Slices = Generator[None, None, Page[T]]
"""Reads a page, and yields whenever other tasks should run."""


def read_at_once(slices: Slices[T]) -> Page[T]:
    """Read a page without a pause, so that it shows one moment."""
    try:
        while True:
            next(slices)
    except StopIteration as end:
        return end.value


async def read_in_slices(slices: Slices[T]) -> Page[T]:
    """Read a page, and let other tasks run between the slices."""
    try:
        while True:
            next(slices)
            await asyncio.sleep(0)
    except StopIteration as end:
        return end.value


class SlicedPages(LocalPages[T]):
    """Reads its own rows at once, and the pages that are awaited or iterated in slices."""

    def __init__(
        self,
        read: Callable[[str], Slices[T]],
        read_async: Callable[[str], Awaitable[Page[T]]],
        catch_up: Callable[[], Awaitable[object]],
        after: str,
    ) -> None:
        super().__init__(lambda cursor: read_at_once(read(cursor)), catch_up, after)
        self._read_async = read_async

    async def _page(self, after: str) -> Page[T]:
        if after == self._from:
            await self._catch_up()
        return await self._read_async(after)
