"""Lists that may be longer than one answer: await a page, or iterate over every row.

The law of this file: no list stops without a word, a page says where the next one begins. To
asyncio `Pages` is a coroutine: a task can run it, it runs once, and nothing is read before.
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
from typing import Any, TypeVar

T = TypeVar("T")


class Page(list[T]):
    """Rows that were read at one revision."""

    def __init__(self, rows: Iterable[T] = (), after: str | None = None, cursor: int = 0) -> None:
        super().__init__(rows)
        self.after = after
        """For the next page; None: this was the last."""
        self.cursor = cursor
        """`watch(after=page.cursor)` gives all that changed since it was read."""


class Pages(Coroutine[Any, Any, Page[T]]):
    """`await`: the first page. `async for`: its rows, and those of all pages behind it."""

    def __init__(self, read: Callable[[str], Coroutine[Any, Any, Page[T]]], after: str) -> None:
        """`read(after)`: one page."""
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
    """Of `read(after)`, which gives `limit` rows unless they are the last."""

    async def page(after: str) -> Page[T]:
        rows = await read(after)
        return Page(rows, following(rows, limit, key))

    return Pages(page, after)


def following(rows: Sequence[T], limit: int, key: Callable[[T], str]) -> str | None:
    """`after` of a page behind which nobody has looked: a full one may have a next."""
    return key(rows[-1]) if len(rows) >= limit else None


class LocalPages(Page[T]):
    """A page from this host's memory. Awaited, and with `async for`: as `Pages`, with all that was
    acknowledged anywhere before."""

    def __init__(
        self, read: Callable[[str], Page[T]], catch_up: Callable[[], Awaitable[object]], after: str
    ) -> None:
        page = read(after)
        super().__init__(page, page.after, page.cursor)
        self._read, self._catch_up, self._from = read, catch_up, after

    async def _page(self, after: str) -> Page[T]:
        if after == self._from:
            await self._catch_up()
        return self._read(after)

    def __await__(self) -> Generator[Any, None, Page[T]]:
        return self._page(self._from).__await__()

    def __aiter__(self) -> AsyncIterator[T]:
        return aiter(Pages(self._page, self._from))
