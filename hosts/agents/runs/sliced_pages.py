"""Reads pages that can take too long for one iteration of the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Generator
from contextlib import suppress
from typing import Any, TypeVar

from quorate.core.errors import QuorateError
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


class DeferredPages(LocalPages[T]):
    """Reads its own rows only if they are used, or if it is not awaited straight away."""

    def _read_own(self) -> None:
        self._is_read = self._is_awaited = False
        # Compiled code bypasses the methods, and must not take this for an empty list.
        list[Any].append(self, "unread page: await it, or pass list(page)")
        loop = asyncio.get_running_loop()
        # `wait_for` and `gather` await it one iteration later. No later write is applied by then.
        loop.call_soon(loop.call_soon, self._read_unless_awaited)

    def _read_unless_awaited(self) -> None:
        if not self._is_awaited:
            with suppress(QuorateError):  # the first use raises it
                self.read_now()

    def read_now(self) -> None:
        if not self._is_read:
            super()._read_own()
            self._is_read = True

    async def _page(self, after: str) -> Page[T]:
        self._is_awaited = True
        return await super()._page(after)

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
