"""Reads pages that can take too long for one iteration of the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Generator
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

from quorate.core.calls.pagination import PAGE_ROWS, LocalPages, Page, Pages, ReadPage, WholeListing
from quorate.core.errors import QuorateError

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


def local_pages(
    read_local: Callable[[str, int], Page[T]],
    catch_up: Callable[[], Awaitable[object]],
    read: ReadPage[T],
    after: str,
    limit: int | None,
    method: str,
    *,
    is_slow: bool = False,
    is_snapshot: bool = False,
) -> LocalPages[T]:
    """Return a listing of this host's copy, which is brought up to date if it is awaited.

    Rows that take long to read are read only if they are used. `is_slow` says that even the first
    page does.
    """

    async def read_current(cursor: str, size: int) -> Page[T]:
        if isinstance(pages, DeferredPages):
            pages.is_awaited = True
        if cursor == after:
            await catch_up()
        return await read(cursor, size)

    def read_own() -> Page[T]:
        if limit is not None:
            return read_local(after, limit)
        whole = WholeListing[T](method, after)
        while whole.after is not None:
            whole.add(read_local(whole.after, PAGE_ROWS))
        return whole

    current = partial(Pages[T], read_current, after, limit, method, is_snapshot=is_snapshot)
    first = None if is_slow else read_local(after, limit or PAGE_ROWS)
    if first is None or (limit is None and first.after is not None):
        pages: LocalPages[T] = DeferredPages(read_own, current)
    else:
        pages = LocalPages(first, current)
    return pages


class DeferredPages(LocalPages[T]):
    """Reads its own rows only if they are used, or if it is not awaited straight away."""

    def __init__(self, read_own: Callable[[], Page[T]], current: Callable[[], Pages[T]]) -> None:
        self._read_own, self._current = read_own, current
        self._is_read = self.is_awaited = False
        # Compiled code bypasses the methods, and must not take this for an empty list.
        list[Any].append(self, "unread page: await it, or pass list(page)")
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:  # nothing can await it here
            self.read_now()
            return
        # `wait_for` and `gather` await it one iteration later. No later write is applied by then.
        loop.call_soon(loop.call_soon, self._read_unless_awaited)

    def _read_unless_awaited(self) -> None:
        if not self.is_awaited:
            with suppress(QuorateError):  # the first use raises it
                self.read_now()

    def read_now(self) -> None:
        if not self._is_read:
            super().__init__(self._read_own(), self._current)
            self._is_read = True

    def __getattr__(self, name: str) -> Any:
        if name in ("after", "cursor"):
            self.read_now()
        return object.__getattribute__(self, name)

    def __radd__(self, other: list[T]) -> list[T]:
        self.read_now()
        return NotImplemented  # `list` adds the rows, and `+=` stays in place


def _after_reading(method: Callable[..., Any]) -> Callable[..., Any]:
    def call(*args: Any, **options: Any) -> Any:
        for argument in args:
            if isinstance(argument, DeferredPages):
                argument.read_now()
        return method(*args, **options)

    return call


for _name in vars(list).keys() - {"__new__", "__init__", "__getattribute__", "__class_getitem__"}:
    if callable(_method := vars(list)[_name]):
        setattr(DeferredPages, _name, _after_reading(_method))
