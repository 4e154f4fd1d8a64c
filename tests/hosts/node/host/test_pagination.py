"""Lists of keys: a page when awaited, every row when iterated, and a coroutine to asyncio."""

import asyncio

import pytest

from quorate import UsageError
from tests.hosts.node.host.conftest import HostCluster, hosts


@pytest.mark.runner(fixture="harness")
async def test_pages_say_where_the_next_one_and_the_changes_begin(harness: HostCluster) -> None:
    a, b, c = hosts(harness)
    keys = ["page/a", "page/a\0", "page/b".ljust(448, "b"), "page/é"]
    await asyncio.gather(*(a.kv.put(key, 1) for key in (*keys, "page0")))
    first = await b.kv.range("page/", limit=2)
    last = await c.kv.range("page/", limit=2, after=first.after)
    assert [row.key for row in first + last] == keys
    assert (first.after, last.after) == (keys[1], None)
    assert [row.key async for row in b.kv.range("page/", limit=1)] == keys
    assert await b.kv.range("page/", after="z") == []
    await a.kv.put("page/c", 2)
    assert (await anext(c.kv.watch("page/", after=first.cursor))).key == "page/c"
    with pytest.raises(UsageError, match="give only one"):
        c.kv.watch(after=1, from_revision=1)


@pytest.mark.runner(fixture="harness")
async def test_a_list_is_a_coroutine(harness: HostCluster) -> None:
    a, b, _ = hosts(harness)
    await a.kv.put("listed", 1)
    pages = await asyncio.gather(
        b.kv.range("listed"),
        asyncio.create_task(b.kv.range("listed")),
        asyncio.wait_for(b.kv.range("listed"), 5),
    )
    assert [len(page) for page in pages] == [1] * 3
    task = asyncio.create_task(b.kv.range())
    assert "Pages" in repr(task)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
