"""The reads that a listing makes."""

import asyncio

import pytest

from quorate import UsageError
from quorate.core.calls.local_pages import LocalPages
from quorate.core.calls.pagination import PAGE_ROWS, Page, paged

KEYS = [f"{number:05}" for number in range(2 * PAGE_ROWS + 1)]


class Table:
    def __init__(self):
        self.reads = []

    def read_local(self, after, size):
        rows = [key for key in KEYS if key > after][:size]
        return Page(rows, rows[-1] if len(rows) == size else None)

    async def read(self, after, size):
        self.reads.append((after, size))
        return self.read_local(after, size)

    def remote(self, limit):
        return paged(self.read, "", limit, "table.list")

    def local(self, limit):
        def read_first(after, size):
            assert not after, "an awaited listing read a second page from memory"
            return self.read_local(after, size)

        return LocalPages(read_first, lambda: asyncio.sleep(0), self.read, "", limit, "table.list")


def awaited(listing, table, limit):
    async def main():
        return await listing(table, limit)

    return asyncio.run(main())


@pytest.mark.parametrize("listing", [Table.remote, Table.local])
@pytest.mark.parametrize("limit", [1, PAGE_ROWS])
def test_awaiting_a_full_page_reads_no_second_page(listing, limit):
    table = Table()
    page = awaited(listing, table, limit)
    assert (page, page.after) == (KEYS[:limit], KEYS[limit - 1])
    assert table.reads == [("", limit)]


@pytest.mark.parametrize("listing", [Table.remote, Table.local])
def test_awaiting_without_a_limit_reads_every_page_once(listing):
    table = Table()
    page = awaited(listing, table, None)
    assert (type(page), page, page.after) == (Page, KEYS, None)
    assert len(table.reads) == 3


@pytest.mark.parametrize("use", [list, len, lambda pages: pages[0]])
def test_a_listing_that_is_not_local_must_be_awaited(use):
    with pytest.raises(UsageError, match=r"table.list\(\) .* `await` it"):
        use(Table().remote(None))
