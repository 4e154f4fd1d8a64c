"""The retention of runs can be set, and an ended run can be deleted."""

import asyncio

import pytest

from quorate.core.errors import NotFound, OutcomeUnknown, Refused, UsageError
from quorate.core.group.agent_commands import Bindings
from quorate.hosts.runs import concurrency_keys, retention, rows
from quorate.hosts.runs.run_handle_service import RunHandleService
from tests.hosts.cli.deploy_check.clusters import running
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.stored import commit, writes_of
from tests.hosts.runs.support import ROUND_S, Echo, owners, parts_of

pytestmark = pytest.mark.slow


def is_empty(host):
    spaces = (retention.ENDED, concurrency_keys.PLACES, concurrency_keys.SLOTS)
    return not owners(host) and not any(host.runtime.group.machine.kv_range(ns=ns) for ns in spaces)


async def test_the_retention_applies_to_ended_runs_and_survives_restarts():
    async with running(Echo) as cluster:
        host = cluster.hosts["a"]
        assert await host.runs.retention() == 7 * 86_400
        await (await host.runs.start(host.agents.get(Echo, "e").echo(1)))
        await cluster.hosts["b"].runs.set_retention(60)
        for host_id in "abc":
            host = await cluster.restart(host_id)
            await cluster.ready()
        assert await host.runs.retention() == 60 and len(owners(host)) == 1
        await pause(60 + 2 * ROUND_S)
        assert is_empty(host)


async def test_a_longer_retention_keeps_runs_beyond_the_default():
    async with running(hosts=1) as cluster:
        host, day_ms = cluster.hosts["a"], 86_400_000
        await host.runs.set_retention(30 * 86_400)
        now_ms = host.runtime.group.time.now_ms()
        ages = {"young": 29 * day_ms, "old": 31 * day_ms}
        ended = (writes_of(id_, "done", now_ms - ms, indexed=True) for id_, ms in ages.items())
        await commit(host, ended)
        await pause(ROUND_S + 1)
        assert owners(host) == {"young"}


async def test_an_invalid_retention_is_refused():
    async with running(hosts=1) as cluster:
        runs = cluster.hosts["a"].runs
        for seconds in (59, -1, float("nan"), float("inf"), "60", None, True):
            with pytest.raises(UsageError, match="retention"):
                await runs.set_retention(seconds)
        assert await runs.retention() == retention.KEPT_S


async def test_a_repeated_request_does_not_undo_a_later_retention():
    async with running(hosts=1) as cluster:
        runs = cluster.hosts["a"].runs
        for seconds, request_id in ((60, "first"), (3600, None), (60, "first")):
            await runs.set_retention(seconds, request_id=request_id)
        assert await runs.retention() == 3600


@pytest.mark.heavy_if(lambda steps: steps > 100)
@pytest.mark.parametrize("steps", [0, 96, 97, 250])
async def test_a_deleted_run_leaves_no_rows_and_its_id_starts_a_new_run(steps):
    async with running(Echo) as cluster:
        for value, host in enumerate(cluster.hosts.values()):
            call = host.agents.get(Echo, "e").echo(value, steps)
            run = await host.runs.start(call, request_id="r", key="k", key_limit=1)
            assert await run == value
            assert [await run.delete(), await run.delete()] == [True, False]
            assert is_empty(host)
            with pytest.raises(NotFound):
                await run


async def test_an_open_run_is_not_deleted():
    async with running(Echo, hosts=1) as cluster:
        host = cluster.hosts["a"]
        run = await host.runs.start(host.agents.get(Echo, "e").wait())
        with pytest.raises(Refused, match="has not ended"):
            await run.delete()
        await run.send("go", 7)
        assert await run == 7 and await run.delete() and is_empty(host)


async def test_the_leader_finishes_an_interrupted_deletion_and_the_run_is_not_retried(monkeypatch):
    async with running(hosts=1) as cluster:
        host, if_same, calls = cluster.hosts["a"], RunHandleService._if_same, []
        await commit(host, parts_of("r", 300))
        await commit(
            host, [writes_of("r", "failed", host.runtime.group.time.now_ms(), indexed=True)]
        )

        async def fail_the_third(*args):
            calls.append(1)
            if len(calls) == 3:
                raise OutcomeUnknown("injected")
            return await if_same(*args)

        monkeypatch.setattr(RunHandleService, "_if_same", fail_the_third)
        with pytest.raises(OutcomeUnknown):
            await host.runs.get("r").delete()
        with pytest.raises(Refused, match="being deleted"):
            await host.runs.get("r").retry()
        await pause(ROUND_S + 1)
        assert not owners(host)


async def test_a_host_that_missed_the_end_of_a_deleted_run_does_not_write_it_again(monkeypatch):
    async with running(Echo, hosts=1) as cluster:
        host, real, resume = cluster.hosts["a"], Bindings.commit, asyncio.Event()

        async def lose_the_answer(self, name, epoch, writes, **options):
            answer = await real(self, name, epoch, writes, **options)
            if writes[0][0] == rows.RUNS and not resume.is_set():
                await resume.wait()
                raise OutcomeUnknown("injected")
            return answer

        monkeypatch.setattr(Bindings, "commit", lose_the_answer)
        echo = host.agents.get(Echo, "e")
        run = await host.runs.start(echo.echo("old"), request_id="r")
        assert await run == "old" and await run.delete(timeout=2 * ROUND_S)
        run = await host.runs.start(echo.echo("new"), request_id="r")
        resume.set()
        assert await run == "new"
