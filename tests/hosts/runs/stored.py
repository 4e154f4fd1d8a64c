"""Writes the rows of runs directly, as a host of any release does, and counts what is read."""

import asyncio
from contextlib import contextmanager
from types import SimpleNamespace

from quorate.core.machine import commands
from quorate.core.machine.kv import KvSpace
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.hosts.runs import retention, rows

NO_ROWS = SimpleNamespace(kv_rows=lambda *_, **__: (), kv_range=lambda *_, **__: [])


def writes_of(id_, status, at_ms, *, agent="nobody", due_ms=rows.FOREVER_MS, indexed=False):
    """Return the writes that give a run this status. By default, it is not in `ENDED`."""
    is_over = status in rows.OVER
    run = rows.RunRow(agent, "work", b"", at_ms, at_ms, status if is_over else "running")
    run = run._replace(suspended="changed" if status == "suspended" else "")
    row, opened = rows.opening(id_, run, due_ms if status == "waiting" else 0)
    if indexed:
        return [row, retention.indexing(NO_ROWS, id_, run)]
    return [row, commands.delete(rows.open_key(agent, id_), OPEN_RUNS) if is_over else opened]


async def commit(host, groups):
    for writes in rows.batches(list(groups)):
        await host.runtime.group.propose(commands.txn([], writes), 10_000, 20)


class Reads:
    total = 0
    most = 0
    """In one iteration of the event loop."""


@contextmanager
def counted_reads(monkeypatch):
    """Count the rows of runs that all hosts read."""
    reads, record, scan = Reads(), KvSpace.record, (KvSpace.range, KvSpace.range_prefix)
    now = [0]

    def add(ns, count):
        if count and ns.startswith(("quorate.run", "quorate.steps", "quorate.schedules")):
            if not now[0]:
                asyncio.get_running_loop().call_soon(now.__setitem__, 0, 0)
            now[0] += count
            reads.total, reads.most = reads.total + count, max(reads.most, now[0])

    def one(self, ns, key):
        add(ns, 1)
        return record(self, ns, key)

    def many(read):
        def counting(self, ns, *args, **kwargs):
            found = read(self, ns, *args, **kwargs)
            add(ns, len(found))
            return found

        return counting

    with monkeypatch.context() as patch:
        patch.setattr(KvSpace, "record", one)
        patch.setattr(KvSpace, "range", many(scan[0]))
        patch.setattr(KvSpace, "range_prefix", many(scan[1]))
        yield reads
