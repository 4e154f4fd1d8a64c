"""Listings: await all rows or one page, or iterate over any number of rows.

A listing is never truncated silently. Without `limit=` it is complete or raises, and with it, each
page says where the next one begins. `Pages` is a coroutine, so a task can run it, it runs only
once, and it reads nothing until it is started.
"""

from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Generator,
    Iterable,
    Sequence,
)
from typing import TYPE_CHECKING, Any, Final, NoReturn, cast

from quorate.core.errors import LimitExceeded, UsageError

PAGE_BYTES_MAX = 14 << 20
"""The size limit of a page's rows, and of a complete listing. A message holds 16 MiB."""
ROW_BYTES = 96
"""An upper bound on what a row's numbers and framing add to the size of its strings."""
PAGE_ROWS: Final = 1000
"""The size of the pages that are read for a caller who gives no `limit=`."""
ALL_ROWS: Final = PAGE_BYTES_MAX // ROW_BYTES + 1
"""As a page size, asks for every row in one read: the size in bytes is always reached first."""


class PageBudget:
    """The room that is left in a page. The first row always fits, so every list makes progress.

    Args:
        limit: The most rows.
        bytes_max: The most bytes. Defaults to `PAGE_BYTES_MAX`.
    """

    def __init__(self, limit: int, bytes_max: int | None = None) -> None:
        self._limit, self._rows = limit, 0
        self._left_bytes = PAGE_BYTES_MAX if bytes_max is None else bytes_max

    def take[T](self, row: T, size: Callable[[T], int] | None = None) -> bool:
        """Count a row, by `size` or `size_of`. Returns False if it belongs on the next page."""
        if self._rows >= self._limit:
            return False
        self._rows += 1
        self._left_bytes -= ROW_BYTES + (size or size_of)(row)
        return self._left_bytes >= 0 or self._rows == 1


def cut[T](
    rows: Iterable[T],
    limit: int,
    bytes_max: int | None = None,
    size: Callable[[T], int] | None = None,
) -> tuple[list[T], bool]:
    """Take the rows of one page, by number and by size.

    Args:
        rows: Read only as far as the first row that does not fit.
        limit: The most rows.
        bytes_max: The most bytes. Defaults to `PAGE_BYTES_MAX`.
        size: Gives the size of a row that is sent. Defaults to `size_of`.

    Returns:
        The rows, and whether more follow.
    """
    take, taken = PageBudget(limit, bytes_max).take, list[T]()
    for row in rows:
        if not take(row, size):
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


class Page[T](list[T]):
    """The rows of a listing, or one page of them."""

    __slots__ = ("__dict__", "after", "cursor")

    def __init__(self, rows: Iterable[T] = (), after: str | None = None, cursor: int = 0) -> None:
        super().__init__(rows)
        self.after = after
        """The `after` argument for the next page, or None if no rows follow."""
        self.cursor = cursor
        """Pass this to `watch(after=...)` to receive every change since the page was read."""


type ReadPage[T] = Callable[[str, int], Awaitable[Page[T]]]
"""Returns the page after a cursor, given the most rows."""


def check_limit(limit: object, rows_max: int) -> None:
    """Raise `UsageError` unless the argument `limit=` is None or in its range."""
    if limit is not None and (type(limit) is not int or not 0 < limit <= rows_max):
        raise UsageError(f"limit must be 1 to {rows_max}, not {limit!r:.60}")


def too_long(method: str, loop: str = "`async for`") -> LimitExceeded:
    """Return the error for a listing that is too large to be returned whole."""
    return LimitExceeded(
        f"{method}() has more than {PAGE_BYTES_MAX} bytes of rows: iterate with {loop}, or "
        "read pages with limit= and after="
    )


def append_page[T](
    whole: Page[T],
    page: Page[T],
    budget: PageBudget,
    method: str,
    shown: Callable[[T], object] | None = None,
) -> None:
    """Append the next page to a complete listing. Raises `LimitExceeded` beyond the budget."""
    if not all(map(budget.take, map(shown, page) if shown else page)):
        raise too_long(method)
    whole.extend(page)
    whole.after = page.after
    whole.cursor = whole.cursor or page.cursor


class Pages[T](Coroutine[Any, Any, Page[T]]):
    """A listing. Await it for all rows, or for one `Page` if it has a `limit`.

    `async for` reads any number of rows, a page at a time.
    """

    def __init__(
        self,
        read: ReadPage[T],
        after: str,
        limit: int | None,
        method: str,
        *,
        is_snapshot: bool = False,
        shown: Callable[[T], object] | None = None,
    ) -> None:
        """`method` names the listing in errors, and `shown` gives the plain values of a row.

        With `is_snapshot`, `read` accepts `ALL_ROWS`, and answers it from one revision.
        """
        self._read, self._after, self._limit, self._method = read, after, limit, method
        self._is_snapshot = is_snapshot
        self._shown = shown
        self._first = self._read_first()

    async def _read_first(self) -> Page[T]:
        if self._limit is not None:
            return await self._read(self._after, self._limit)
        if self._is_snapshot:
            try:
                page = await self._read(self._after, ALL_ROWS)
            except LimitExceeded as error:
                raise too_long(self._method) from error
            if page.after is not None:
                raise too_long(self._method)
            return page
        whole: Page[T] = Page((), self._after)
        budget = PageBudget(ALL_ROWS)
        while whole.after is not None:
            page = await self._read(whole.after, PAGE_ROWS)
            append_page(whole, page, budget, self._method, self._shown)
        return whole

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
        page = None
        while (page := await self._page_after(page)) is not None:
            for row in page:
                yield row

    async def _page_after(self, page: Page[T] | None) -> Page[T] | None:
        """Return the first page for None, and None after the last."""
        if page is None:
            self._limit = PAGE_ROWS if self._limit is None else self._limit
            return await self._first
        return None if page.after is None else await self._read(page.after, self._limit or 0)

    def _refuse(self, *_: object) -> NoReturn:
        self.close()
        raise UsageError(f"{self._method}() must fetch its rows: `await` it, or use `async for`")

    if not TYPE_CHECKING:  # a type checker reports these mistakes itself
        __iter__ = __getitem__ = __len__ = _refuse

    def __bool__(self) -> bool:
        return True  # asyncio tests its truth value


def paged[T](
    read: Callable[[str, int], Awaitable[Sequence[T]]],
    after: str,
    limit: int | None,
    method: str,
    key: Callable[[T], str] = str,
) -> Pages[T]:
    """Wrap `read(after, size)`, which returns a `Page`, or `size` rows unless it is at the end."""

    async def page(after: str, size: int) -> Page[T]:
        rows = await read(after, size)
        return rows if isinstance(rows, Page) else Page(rows, following(rows, size, key))

    return Pages(page, after, limit, method)


def following[T](rows: Sequence[T], limit: int, key: Callable[[T], str]) -> str | None:
    """Return the `after` of the next page. A full page is assumed to have a successor."""
    return key(rows[-1]) if len(rows) >= limit else None
