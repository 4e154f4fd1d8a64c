"""Paginated results: await one page, or iterate over every row.

A list is never truncated silently: each page says where the next one begins. `Pages` is a
coroutine, so a task can run it, it runs only once, and it reads nothing until it is started.
"""

from __future__ import annotations

from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Generator,
    Iterable,
    Sequence,
)
from typing import Any, TypeVar, cast

T = TypeVar("T")

PAGE_BYTES_MAX = 14 << 20
"""The size limit of a page's rows. A message to a client or to another host holds 16 MiB."""
ROW_BYTES = 96
"""An upper bound on what a row's numbers and framing add to the size of its strings."""


class PageBudget:
    """The room that is left in a page. The first row always fits, so every list makes progress.

    Args:
        limit: The most rows.
        bytes_max: The most bytes. Defaults to `PAGE_BYTES_MAX`.
    """

    def __init__(self, limit: int, bytes_max: int | None = None) -> None:
        self._limit, self._rows = limit, 0
        self._left_bytes = PAGE_BYTES_MAX if bytes_max is None else bytes_max

    def take(self, row: object) -> bool:
        """Count a row of plain values. Returns False if it belongs on the next page."""
        if self._rows >= self._limit:
            return False
        self._rows += 1
        self._left_bytes -= ROW_BYTES + size_of(row)
        return self._left_bytes >= 0 or self._rows == 1


def cut(
    rows: Iterable[T],
    limit: int,
    bytes_max: int | None = None,
    shown: Callable[[T], object] = lambda row: row,
) -> tuple[list[T], bool]:
    """Take the rows of one page, by number and by size.

    Args:
        rows: Read only as far as the first row that does not fit.
        limit: The most rows.
        bytes_max: The most bytes. Defaults to `PAGE_BYTES_MAX`.
        shown: Gives the plain values of a row that are sent.

    Returns:
        The rows, and whether more follow.
    """
    budget, taken = PageBudget(limit, bytes_max), list[T]()
    for row in rows:
        if not budget.take(shown(row)):
            return taken, True
        taken.append(row)
    return taken, False


def size_of(value: object) -> int:
    """Return about how many bytes plain values take when they are encoded."""
    if isinstance(value, bytes):
        return len(value) + 5
    if isinstance(value, str):
        return (len(value) if value.isascii() else len(value.encode(errors="replace"))) + 5
    if isinstance(value, dict):
        fields = cast("dict[object, object]", value)
        return 5 + 5 * len(fields) + sum(map(size_of, fields)) + sum(map(size_of, fields.values()))
    if isinstance(value, list | tuple | set | frozenset):
        return 5 + sum(map(size_of, cast("Iterable[object]", value)))
    if value is None or isinstance(value, float):
        return 9
    return 9 + value.bit_length() // 8 if isinstance(value, int) else 64


class Page(list[T]):
    """A list of rows that were read at one revision."""

    def __init__(self, rows: Iterable[T] = (), after: str | None = None, cursor: int = 0) -> None:
        super().__init__(rows)
        self.after = after
        """The `after` argument for the next page, or None if this is the last page."""
        self.cursor = cursor
        """Pass this to `watch(after=...)` to receive every change since the page was read."""


class Pages(Coroutine[Any, Any, Page[T]]):
    """A paginated result. Await it for the first `Page`, or use `async for` to get every row."""

    def __init__(self, read: Callable[[str], Coroutine[Any, Any, Page[T]]], after: str) -> None:
        """`read(after)` returns one page."""
        self._read = read
        self._first = read(after)

    def __await__(self) -> Generator[Any, None, Page[T]]:
        return self._first.__await__()

    def send(self, value: Any) -> Any:
        """See `Coroutine.send`."""
        return self._first.send(value)

    def throw(self, *error: Any) -> Any:
        """See `Coroutine.throw`."""
        return self._first.throw(*error)

    def close(self) -> None:
        """See `Coroutine.close`."""
        self._first.close()

    async def __aiter__(self) -> AsyncIterator[T]:
        page = await self._first
        while True:
            for row in page:
                yield row
            if page.after is None:
                return
            page = await self._read(page.after)


def paged(
    read: Callable[[str], Awaitable[Sequence[T]]],
    after: str,
    limit: int,
    key: Callable[[T], str] = str,
) -> Pages[T]:
    """Wrap `read(after)`, which returns a `Page`, or `limit` rows unless it has reached the end."""

    async def page(after: str) -> Page[T]:
        rows = await read(after)
        return rows if isinstance(rows, Page) else Page(rows, following(rows, limit, key))

    return Pages(page, after)


def following(rows: Sequence[T], limit: int, key: Callable[[T], str]) -> str | None:
    """Return the `after` of the next page. A full page is assumed to have a successor."""
    return key(rows[-1]) if len(rows) >= limit else None


class LocalPages(Page[T]):
    """A `Page` read from this host's memory, which may be stale.

    Awaiting it or using `async for` works as for `Pages`, and first catches up with every change
    acknowledged on any host.
    """

    def __init__(
        self,
        read: Callable[[str], Page[T]],
        catch_up: Callable[[], Awaitable[object]],
        after: str,
        read_async: Callable[[str], Awaitable[Page[T]]] | None = None,
    ) -> None:
        self._read, self._catch_up, self._from = read, catch_up, after
        self._read_async = read_async
        """Reads the awaited pages of a listing that must yield to the event loop."""
        self._read_own()

    def _read_own(self) -> None:
        page = self._read(self._from)
        super().__init__(page, page.after, page.cursor)

    async def _page(self, after: str) -> Page[T]:
        if after == self._from:
            await self._catch_up()
        return await self._read_async(after) if self._read_async else self._read(after)

    def __await__(self) -> Generator[Any, None, Page[T]]:
        return self._page(self._from).__await__()

    def __aiter__(self) -> AsyncIterator[T]:
        return aiter(Pages(self._page, self._from))
