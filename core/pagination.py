"""Paginated results: await one page, or iterate over every row.

A list is never truncated silently: each page says where the next one begins. `Pages` is a
coroutine, so a task can run it, it runs only once, and it reads nothing until it is started.
"""

from __future__ import annotations

import atexit
import weakref
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Generator,
    Iterable,
    Sequence,
)
from contextlib import suppress
from typing import Any, Final, TypeVar, cast

from quorate.core.errors import QuorateError

T = TypeVar("T")

PAGE_BYTES_MAX = 14 << 20
"""The size limit of a page's rows. A message to a client or to another host holds 16 MiB."""
ROW_BYTES = 96
"""An upper bound on what a row's numbers and framing add to the size of its strings."""
DEFAULT_LIMIT: Final = int("1000")
"""The default of `limit=`. It is a new object, so that `is` tells it from a caller's own 1000."""
NEXT_PAGE_S: Final = 5.0
"""How long a caller has to ask for the next page, after it has dropped the first."""

cut_reads: dict[str, object] = {}
"""A token for each method whose result the default limit has cut, until a caller continues."""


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

    _method = ""

    def __init__(self, rows: Iterable[T] = (), after: str | None = None, cursor: int = 0) -> None:
        super().__init__(rows)
        self._after = after
        self.cursor = cursor
        """Pass this to `watch(after=...)` to receive every change since the page was read."""

    @property
    def after(self) -> str | None:
        """The `after` argument for the next page, or None if this is the last page.

        Raises:
            AttributeError: The page is not read yet. A page that defers its read handles that.
        """
        after = self._after
        cut_reads.pop(self._method, None)
        return after

    @after.setter
    def after(self, after: str | None) -> None:
        self._after = after


class CutList(list[T]):
    """A plain list that, unlike `list`, can be passed to `expect_next_page`."""

    _method = ""


P = TypeVar("P", Page[Any], CutList[Any])


def expect_next_page(page: P, method: str) -> P:
    """Return a page that the default limit has cut, and warn unless the caller continues.

    A caller may work on a page for any time, so the wait begins when it drops the page.
    """
    import asyncio  # tidy-ok: for the timer of a warning; the command line must start without it

    page._method = method  # pyright: ignore[reportPrivateUsage]
    token = cut_reads.setdefault(method, object())

    held = weakref.ref(page)

    def check(was_dropped: bool) -> None:
        if was_dropped:
            _warn_of_cut(method, token)
        elif cut_reads.get(method) is token:
            asyncio.get_running_loop().call_later(NEXT_PAGE_S, check, held() is None)

    with suppress(RuntimeError):  # there is no loop, so the exit reports it
        check(was_dropped=False)
    return page


def _warn_of_cut(method: str, token: object) -> None:
    from quorate.core.usage_warnings import warn_once  # the command line needs no `logging`

    if cut_reads.get(method) is token:
        warn_once(
            ("default limit", method),
            f"{method}() returned only its first page, of up to {DEFAULT_LIMIT} rows, and the rest "
            "was not read: continue with after=, or pass limit= if one page is enough",
        )


@atexit.register
def _warn_at_exit() -> None:
    for method, token in list(cut_reads.items()):
        _warn_of_cut(method, token)


def _watched(method: str, after: str, limit: int) -> str:
    """Return `method` if its first page may need a warning, or else an empty string."""
    if after:
        cut_reads.pop(method, None)
    return method if limit is DEFAULT_LIMIT and not after else ""


class Pages(Coroutine[Any, Any, Page[T]]):
    """A paginated result. Await it for the first `Page`, or use `async for` to get every row."""

    def __init__(
        self,
        read: Callable[[str], Coroutine[Any, Any, Page[T]]],
        after: str,
        limit: int = 0,
        method: str = "",
    ) -> None:
        """`read(after)` returns one page. `limit` and `method` are for `expect_next_page`."""
        self._read = read
        self._method = _watched(method, after, limit)
        self._first = self._read_first() if self._method else read(after)

    async def _read_first(self) -> Page[T]:
        page = await self._read("")
        with suppress(QuorateError):  # the caller has its page
            # A full page may be the last.
            if self._method and page.after is not None and await self._read(page.after):
                return expect_next_page(page, self._method)
        cut_reads.pop(self._method, None)  # a loop has read and deleted the earlier pages
        return page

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
        self._method = ""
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
    method: str = "",
) -> Pages[T]:
    """Wrap `read(after)`, which returns a `Page`, or `limit` rows unless it has reached the end."""

    async def page(after: str) -> Page[T]:
        rows = await read(after)
        return rows if isinstance(rows, Page) else Page(rows, following(rows, limit, key))

    return Pages(page, after, limit, method)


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
        *,
        limit: int = 0,
        method: str = "",
    ) -> None:
        self._method = _watched(method, after, limit)
        self._read, self._catch_up, self._from = read, catch_up, after
        self._read_async = read_async
        """Reads the awaited pages of a listing that must yield to the event loop."""
        self._read_own()

    def _read_own(self) -> None:
        page = self._read(self._from)
        super().__init__(page, page.after, page.cursor)
        if self._method and page.after is not None:
            expect_next_page(self, self._method)

    async def _page(self, after: str) -> Page[T]:
        if after == self._from:
            await self._catch_up()
        return await self._read_async(after) if self._read_async else self._read(after)

    def __await__(self) -> Generator[Any, None, Page[T]]:
        cut_reads.pop(self._method, None)  # its own rows are not used
        return Pages(self._page, self._from, DEFAULT_LIMIT, self._method).__await__()

    def __aiter__(self) -> AsyncIterator[T]:
        cut_reads.pop(self._method, None)
        return aiter(Pages(self._page, self._from))
