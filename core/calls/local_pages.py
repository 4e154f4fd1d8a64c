"""Listings of a host's own copy of the state, which can be used with or without `await`."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn

from quorate.core.calls.caller import Handle, query_of, read_refusal, read_value
from quorate.core.calls.pagination import (
    ALL_ROWS,
    PAGE_ROWS,
    Page,
    PageBudget,
    Pages,
    ReadPage,
    append_page,
)
from quorate.core.errors import QuorateError


class LocalPages[T](Page[T]):
    """A `Page` read from this host's memory, which may be stale.

    Awaiting it or using `async for` works as for `Pages`, and first catches up with every change
    acknowledged on any host.
    """

    def __init__(
        self,
        read_local: Callable[[str, int], Page[T]],
        catch_up: Callable[[], Awaitable[object]],
        read: ReadPage[T],
        after: str,
        limit: int | None,
        method: str,
        *,
        is_slow: bool = False,
        is_snapshot: bool = False,
    ) -> None:
        """Rows that take long to read are read only if they are used, or not awaited straight away.

        `is_slow` says that even the first page takes long. `read` serves `await`, after `catch_up`.
        """

        async def read_current(cursor: str, size: int) -> Page[T]:
            self._is_awaited = True
            if cursor == after:
                await catch_up()
            return await read(cursor, size)

        def read_own() -> Page[T]:
            if limit is not None:
                return read_local(after, limit)
            whole: Page[T] = Page((), after)
            budget = PageBudget(ALL_ROWS)
            while whole.after is not None:
                append_page(whole, read_local(whole.after, PAGE_ROWS), budget, method)
            return whole

        self._read_own = read_own
        self._current = partial(
            Pages[T], read_current, after, limit, method, is_snapshot=is_snapshot
        )
        self._is_read = self._is_awaited = False
        first = None if is_slow else read_local(after, limit or PAGE_ROWS)
        if first is not None and (limit is not None or first.after is None):
            self._fill(first)
            return
        # Compiled code bypasses the methods, and must not take this for an empty list.
        list[Any].append(self, "unread page: await it, or pass list(page)")
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:  # nothing can await it here
            self._read_now()
            return
        # `wait_for` and `gather` await it one iteration later. No later write is applied by then.
        loop.call_soon(loop.call_soon, self._read_unless_awaited)

    def __await__(self) -> Generator[Any, None, Page[T]]:
        return self._current().__await__()

    def __aiter__(self) -> AsyncIterator[T]:
        return aiter(self._current())

    def _read_unless_awaited(self) -> None:
        if not self._is_awaited:
            with suppress(QuorateError):  # the first use raises it
                self._read_now()

    def _read_now(self) -> None:
        if not self._is_read:
            self._fill(self._read_own())

    def _fill(self, page: Page[T]) -> None:
        super().__init__(page, page.after, page.cursor)
        self._is_read = True

    def __getattr__(self, name: str) -> Any:
        if name in ("after", "cursor"):
            self._read_now()
        return object.__getattribute__(self, name)

    def __radd__(self, other: list[T]) -> list[T]:
        self._read_now()
        return NotImplemented  # `list` adds the rows, and `+=` stays in place


def recorded_pages[T](
    handle: Handle,
    method: str,
    arguments: tuple[object, ...],
    listing: Callable[[str, int | None], LocalPages[T]],
    after: str,
    limit: int | None,
    *,
    to_plain: Callable[[T], Any],
    from_plain: Callable[[Any], T],
) -> LocalPages[T]:
    """Return `listing(after, limit)`. A run's body must await it, and records each page."""
    refusal = read_refusal(f"{method}() without `await`")
    if refusal is None:
        return listing(after, limit)

    def refuse(*_: object) -> NoReturn:
        raise refusal

    async def catch_up() -> None:
        """`listing` catches up by itself."""

    async def read(cursor: str, size: int) -> Page[T]:
        async def fetch() -> Page[Any]:
            page = await listing(cursor, None if size == ALL_ROWS else size)
            return Page(map(to_plain, page), page.after, page.cursor)

        page = await read_value(handle, query_of(method, *arguments, cursor), fetch)
        return Page(map(from_plain, page), page.after, page.cursor)

    return LocalPages(refuse, catch_up, read, after, limit, method, is_slow=True, is_snapshot=True)


def _after_reading(method: Callable[..., Any]) -> Callable[..., Any]:
    def call(*args: Any, **options: Any) -> Any:
        for argument in args:
            if isinstance(argument, LocalPages):
                argument._read_now()  # pyright: ignore[reportPrivateUsage]
        return method(*args, **options)

    return call


for _name in vars(list).keys() - {"__new__", "__init__", "__getattribute__", "__class_getitem__"}:
    if callable(_method := vars(list)[_name]):
        setattr(LocalPages, _name, _after_reading(_method))
