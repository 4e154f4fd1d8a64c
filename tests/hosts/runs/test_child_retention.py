"""Retention keeps a child for as long as its parent, and never leaves half a journal to retry."""

import pytest

import quorate
from quorate.hosts.runs import retention
from tests.hosts.cli.deploy_check.clusters import running
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    children_of,
    ended,
    family,
    run_scenario,
)
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.stored import commit, writes_of
from tests.hosts.runs.support import ROUND_S, owners, parts_of

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("quick_unloading")]
RETENTION_S = 15
EXPIRED_S = RETENTION_S + 4 * ROUND_S


@pytest.fixture(autouse=True)
def short_retention(monkeypatch):
    monkeypatch.setattr(retention, "RETENTION_MIN_S", RETENTION_S)


async def children_stay_with_their_parent(count):
    async def body(agent, worker):
        children = [await agent.agents.runs.start(worker.work(n)) for n in range(count)]
        await worker.nest(0)
        await quorate.receive("go")
        return [await child for child in children]

    async with family(body) as (_, host, run):
        await host.runs.set_retention(RETENTION_S)
        await pause(2 * ROUND_S + EXPIRED_S)
        await run.send("go")
        assert await run == list(range(count))
        await pause(RETENTION_S - ROUND_S)
        assert len(owners(host)) == count + 3
        await pause(5 * ROUND_S)
        assert not owners(host) and not host.runtime.group.machine.kv_range(ns=retention.ENDED)


@pytest.mark.parametrize("count", [1, 70])
def test_children_and_grandchildren_are_kept_and_deleted_with_their_parent(count):
    run_scenario(children_stay_with_their_parent(count))


def test_a_child_that_expires_early_is_found(monkeypatch):
    monkeypatch.setattr(retention, "is_kept_by", lambda *_: False)
    with pytest.raises(quorate.NotFound):
        run_scenario(children_stay_with_their_parent(1))


@pytest.mark.parametrize("how", ["continue", "delete"])
def test_a_parent_without_its_journal_releases_its_children(how):
    async def body(_, worker, is_first=True):
        if is_first:
            await worker.work("x")
        if await quorate.receive("go") == "continue":
            quorate.continue_as_new(False)

    async def scenario():
        async with family(body) as (_, host, run):
            await host.runs.set_retention(RETENTION_S)
            await pause(EXPIRED_S)
            assert len(owners(host)) == 2
            await run.send("go", how)
            if how == "delete":
                await run
                await run.delete()
            await pause(3 * ROUND_S)
            assert owners(host) == ({"p"} if how == "continue" else set())

    run_scenario(scenario())


async def test_a_deleted_child_is_not_started_again():
    FAILING["x"] = 1
    async with family(lambda _, worker: worker.work("x")) as (_, host, run):
        assert await ended(run) == "failed" and await children_of(host)[0].delete()
        await run.retry()
        with pytest.raises(quorate.NotFound):
            await run
        assert EVENTS == ["begin x"]


async def test_a_run_that_retention_has_begun_to_delete_is_not_retried(monkeypatch):
    async def until_a_row_is_gone(self, command):
        is_whole = host.runtime.group.machine.kv_get("r*0", retention.STEPS) is not None
        return is_whole and await propose(self, command)

    async with running(hosts=1) as cluster:
        host, propose = cluster.hosts["a"], retention.RunCollector._propose
        await commit(host, parts_of("r", 900))
        await commit(host, [writes_of("r", "failed", 1, indexed=True)])
        monkeypatch.setattr(retention.RunCollector, "_propose", until_a_row_is_gone)
        await pause(2 * ROUND_S)
        with pytest.raises(quorate.Refused, match="being deleted"):
            await host.runs.get("r").retry()
        monkeypatch.undo()
        await pause(2 * ROUND_S)
        assert not owners(host) and not host.runtime.group.machine.kv_range(ns=retention.ENDED)


def test_runs_that_reuse_each_others_ids_do_not_keep_each_other():
    async def body(agent, _, ids=("child", "p")):
        if ids:
            await quorate.receive("go")
            await agent.agents.runs.start(agent.me.play(ids[1:]), request_id=ids[0])

    async def scenario():
        async with family(body) as (_, host, _):
            await host.runs.set_retention(RETENTION_S)
            for id_ in ("p", "child"):
                await host.runs.get(id_).send("go")
                await pause(EXPIRED_S)
            assert not owners(host)

    run_scenario(scenario())
