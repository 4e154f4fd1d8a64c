"""Health finds suspended runs by reading open runs only, a bounded number at a time."""

from quorate.core.machine import commands
from quorate.hosts.node.health import blocked_work
from quorate.hosts.runs import index, rows
from tests.hosts.cli.deploy_check.clusters import running


async def store(host, id_, **fields):
    """Write the rows of a run whose agent is not running, so that nothing changes them."""
    run = rows.RunRow(
        "order", "ship", b"", 0, int(host.runtime.group.clock.wall() * 1000), **fields
    )
    writes = rows.opening(id_, run, 0)[: 1 if run.status in rows.OVER else 2]
    await host.runtime.group.propose(commands.txn([], writes), 1000, 5)


async def test_health_names_suspended_runs_and_reads_no_ended_run(monkeypatch):
    read = []
    monkeypatch.setattr(
        index, "stored_run", lambda machine, id_: read.append(id_) or rows.stored_run(machine, id_)
    )
    async with running() as cluster:
        host = cluster.hosts["b"]
        for number in range(20):
            await store(host, f"ended-{number}", status="done")
        await store(host, "healthy")
        assert await host.health()
        assert len(read) == 1
        for number in range(4):
            await store(host, f"run-{number}", suspended=f"reason {number}")
        health = await host.health()
        assert health.text == "The cluster works, but 4 runs are suspended."
        [problem] = health.problems
        assert (problem.kind, problem.level) == ("runs_suspended", "warning")
        assert "'run-2' (reason 2) and others" in problem.text


async def test_requests_continue_where_the_last_one_stopped(monkeypatch):
    monkeypatch.setattr(index, "SLICE_RUNS", 2)
    monkeypatch.setattr(blocked_work, "INDEX_SLICES_MAX", 2)

    async def counts(host, requests):
        found = []
        for _ in range(requests):
            found.append((await host.survey.stalled.find())["suspended"])
        return found

    async with running(hosts=1) as cluster:
        host = cluster.hosts["a"]
        for number in range(9):
            await store(host, f"run-{number}", suspended="changed")
        assert await counts(host, 6) == [4, 8, 9, 9, 9, 9]
        for number in range(9):
            await store(host, f"run-{number}")
        assert await counts(host, 3) == [5, 1, 0]
