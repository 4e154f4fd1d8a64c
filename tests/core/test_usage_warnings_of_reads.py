"""A read that the default limit has cut, or a hidden attribute, is reported, and nothing else."""

from __future__ import annotations

import asyncio

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core import pagination
from quorate.hosts.user_code import remote_errors
from tests.hosts.agents.runs.hosts import pause


async def lossy(kv, store, log):
    for _ in range(2):
        assert len(await kv.range()) == len(await store.keys()) == len(await log.read()) == 1000


async def careful(kv, store, log):
    await kv.range(limit=1000)
    await log.read(limit=1000)
    assert len([row async for row in kv.range()]) == 1001
    last = (await store.keys())[-1]
    await store.keys(after=last)
    assert (await kv.range()).after
    await log.read(after=log.version_of(await log.read()))
    while rows := await kv.range():
        await asyncio.gather(*(kv.delete(row.key) for row in rows))


def read_with(program, rows):
    async def main():
        async with VirtualCluster.local(1) as cluster:
            host = cluster.hosts["a"]
            store = host.store("s", consistency="eventual")
            log = host.store("l", consistency="eventual").events("log")
            for number in range(rows):
                await host.kv.put(str(number), 1)
                await store.put(str(number), 1)
                await log.append(1)
            await program(host.kv, store, log)
            await pause(3 * pagination.NEXT_PAGE_S)

    run(main())


@pytest.mark.parametrize(
    ("program", "rows", "count"), [(lossy, 1001, 3), (lossy, 1000, 0), (careful, 1001, 0)]
)
def test_only_an_unfinished_read_is_reported(usage_log, program, rows, count):
    read_with(program, rows)
    assert len(usage_log()) == count


def test_a_page_that_forgets_its_continuation_is_caught(usage_log, monkeypatch):
    monkeypatch.setattr(pagination, "_watched", lambda method, after, limit: method)
    read_with(careful, 1001)
    assert usage_log()


class Declined(Exception):
    def __init__(self, **attributes):
        super().__init__("declined")
        vars(self).update(attributes)


def test_a_hidden_attribute_is_reported_once(usage_log):
    for _ in range(2):
        remote_errors.details_of(Declined(type="card"))
    (text,) = usage_log()
    assert "'type' of" in text


@pytest.mark.parametrize("is_broken", [False, True])
def test_other_exceptions_are_not_reported(usage_log, monkeypatch, is_broken):
    if is_broken:
        monkeypatch.setattr(remote_errors, "is_library", lambda module: False)
    remote_errors.details_of(Declined(code=1, text="declined", type=None))
    remote_errors.details_of(SyntaxError("bad", ("f", 1, 1, "x =")))
    assert bool(usage_log()) == is_broken
