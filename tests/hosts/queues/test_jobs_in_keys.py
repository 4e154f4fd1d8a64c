"""Jobs that an early release stored as keys are moved to the job table, and run."""

import asyncio

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.jobs import migration
from quorate.core.machine.jobs.job_rows import JobRow
from quorate.core.values import codec
from tests.core.machine.test_jobs_migration import old_put
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST


async def store_jobs(group):
    now_ms = await group.read_time_ms(5)
    rows = {
        "ready": JobRow(1, 1),
        "running": JobRow(1, 2, status="running", ttl_ms=3000),
        "delayed": JobRow(1, 3, due_ms=now_ms + 5000),
    }
    for id_, row in rows.items():
        _, _, result = await group.propose(old_put(id_, row, value=codec.dumps(id_)), 256, 5)
        assert result[1] is True
    return list(rows)


async def test_a_worker_runs_ready_delayed_and_abandoned_jobs():
    async with VirtualCluster.local(3, **FAST) as cluster:
        ids = await store_jobs(cluster.hosts["a"].runtime.group)
        queue = cluster.hosts["b"].queue("q")
        worker = asyncio.ensure_future(queue.work(str.upper))
        jobs = [await queue.get(id_) for id_ in ids]
        assert await asyncio.gather(*jobs) == ["READY", "RUNNING", "DELAYED"]
        worker.cancel()
        await asyncio.wait([worker])


async def test_the_leader_moves_the_jobs_of_an_unused_queue():
    async with VirtualCluster.local(3, **FAST) as cluster:
        host = cluster.hosts["a"]
        ids = await store_jobs(host.runtime.group)
        await pause(2)
        assert not any(host.runtime.group.machine.kv_range(ns=ns) for ns in migration.NAMESPACES)
        assert {job.id for job in await host.queue("q").list()} == set(ids)
