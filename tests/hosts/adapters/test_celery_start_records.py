"""The start record of a Celery task goes with its job, and not before."""

from types import SimpleNamespace

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.adapters.celery import start_records


@pytest.mark.parametrize("end", [start_records.finish_started, start_records.dead_letter_started])
@pytest.mark.parametrize("meanwhile", ["nothing", "purged", "taken again"])
async def test_a_record_stays_only_while_its_job_can_be_delivered(end, meanwhile):
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        queue = host.queue("tasks", retry=3)
        await queue.put(0)
        job = await anext(queue.take())
        key = start_records._key(queue.name, job.id)
        await host.kv.put(key, job.token)
        if meanwhile == "purged":
            assert await queue.purge(status="running") == 1
        elif meanwhile == "taken again":
            await job.taken_with(job.token).fail("cut off")
            await anext(queue.take())
        await end(SimpleNamespace(kv=host.kv, persist=lambda call: call()), queue, job)
        assert (await host.kv.get(key) is not None) == (meanwhile == "taken again")
