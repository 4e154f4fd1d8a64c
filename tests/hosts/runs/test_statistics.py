"""The statistics of a host count each ended run once."""

from tests.hosts.runs.children_support import FAILING, ended, family, note
from tests.hosts.runs.hosts import pause


async def test_ended_runs_are_counted_by_status():
    async def body(agent, worker):
        await worker.work("child")
        await note("parent")

    FAILING["parent"] = 100
    async with family(body) as (cluster, _, run):
        assert await ended(run) == "failed"
        await pause(1)
        counts = [host.statistics()["agents"]["runs"] for host in cluster.hosts.values()]
        assert sum(count["done_total"] for count in counts) == 1
        assert sum(count["failed_total"] for count in counts) == 1
