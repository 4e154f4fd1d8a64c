"""The leader deletes expired runs, and fails those of dead agents, in batches."""

import pytest

import quorate
from quorate.core.machine import commands
from quorate.hosts.runs import retention
from tests.hosts.cli.deploy_check.clusters import running
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.stored import commit, counted_reads, writes_of
from tests.hosts.runs.support import ROUND_S, owners, parts_of
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow


class Worker(quorate.Agent):
    @quorate.durable
    async def work(self):
        pass


def expired_ms(host):
    return host.runtime.group.time.now_ms() - int(retention.KEPT_S * 1000) - 1000


@pytest.mark.parametrize("hosts", [1, 3])
async def test_one_round_deletes_all_expired_runs_in_few_commands(monkeypatch, hosts):
    proposed, propose = [], retention.RunCollector._propose
    monkeypatch.setattr(
        retention.RunCollector, "_propose", lambda *args: proposed.append(1) or propose(*args)
    )
    async with running(hosts=hosts) as cluster:
        host = await cluster.leader()
        sizes = {f"r{n}": 0 for n in range(1000)} | {f"s{n}": n for n in (1, 97, 98, 99, 900)}
        await commit(host, (w for id_, n in sizes.items() for w in parts_of(id_, n)))
        await commit(host, parts_of("r", 3))
        await commit(host, [writes_of("r", "done", expired_ms(host) + 60_000, indexed=True)])
        at_ms = expired_ms(host)
        await commit(host, (writes_of(id_, "done", at_ms, indexed=True) for id_ in sizes))
        await pause(ROUND_S + 1)
        assert (
            owners(host) == {"r"}
            and len(host.runtime.group.machine.kv_range(ns=retention.ENDED)) == 1
        )
        assert len(proposed) < 50


async def retry_while_it_is_deleted(monkeypatch):
    async with running(hosts=1) as cluster:
        host, propose = cluster.hosts["a"], retention.RunCollector._propose

        async def retry_first(self, command):
            if host.runs.get("r3").status == "failed":
                await commit(host, [writes_of("r3", "waiting", expired_ms(host))])
            return await propose(self, command)

        monkeypatch.setattr(retention.RunCollector, "_propose", retry_first)
        await commit(host, parts_of("r3", 5))
        at_ms = expired_ms(host)
        await commit(host, (writes_of(f"r{n}", "failed", at_ms, indexed=True) for n in range(6)))
        await pause(ROUND_S + 1)
        assert owners(host) == {"r3"}, "the retried run stays"
        assert sum(len(host.runtime.group.machine.kv_range(ns=ns)) for ns in retention.PARTS) == 5


def test_a_run_that_is_retried_meanwhile_stays_and_the_others_go(monkeypatch):
    run_scenario(retry_while_it_is_deleted(monkeypatch))


def test_a_deletion_without_comparisons_is_noticed(monkeypatch):
    txn = commands.txn
    monkeypatch.setattr(commands, "txn", lambda compares, *rest: txn([], *rest))
    with pytest.raises(AssertionError, match="the retried run stays"):
        run_scenario(retry_while_it_is_deleted(monkeypatch))


@pytest.mark.heavy_if(lambda hosts: hosts > 1)
@pytest.mark.parametrize("hosts", [1, 3])
async def test_the_runs_of_a_dead_agent_fail_in_time_among_many_others(monkeypatch, hosts):
    monkeypatch.setattr(retention, "REVIEW_ROWS", 5)

    async with running(Worker, hosts=hosts) as cluster:
        host = await cluster.leader()
        now_ms = host.runtime.group.time.now_ms()
        for name, count in (("alive", 600), ("back", 2), ("dead", 120)):
            await host.agents.start(Worker, name)
            ids = (f"{name}{n}" for n in range(count))
            await commit(host, (writes_of(id_, "waiting", now_ms, agent=name) for id_ in ids))
        await pause(ROUND_S)
        with counted_reads(monkeypatch) as reads:
            await pause(ROUND_S)
        assert reads.total < 50
        await host.agents.stop("dead")
        await host.agents.stop("back")
        await pause(retention.NOBODY_S - 2)
        await host.agents.start(Worker, "back")
        await commit(host, [writes_of("late", "waiting", now_ms, agent="dead")])
        assert (await host.runs.count())["failed"] == 0
        await pause(3 * ROUND_S)
        assert (await host.runs.count(agent="dead"))["failed"] == 120
        assert (await host.runs.count())["waiting"] == 603
        await pause(retention.NOBODY_S)
        with pytest.raises(quorate.AgentNotFound):
            await host.runs.get("late")


async def test_a_new_leader_finds_the_runs_of_agents_that_died_before():
    async with running() as cluster:
        old = await cluster.leader()
        now_ms, names = old.runtime.group.time.now_ms(), ("a", "a b", "a+", "ab")
        await commit(old, (writes_of(one, "waiting", now_ms, agent=one) for one in names))
        await pause(1)
        await cluster.kill(old.id)
        await pause(retention.NOBODY_S + 4 * ROUND_S)
        assert (await (await cluster.leader()).runs.count())["failed"] == len(names)
