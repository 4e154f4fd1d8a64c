"""An operation of several commands says `not_applied` only if nothing has changed.

Each operation is refused after its first, second and further command, until it succeeds.
"""

import asyncio
from contextvars import ContextVar

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.calls import retry
from quorate.core.group.group import Group
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.node.membership.members import Members
from quorate.hosts.runs.rows import STEPS

commands_left = ContextVar("commands_left", default=None)


class Worker(quorate.Agent):
    @quorate.durable
    async def steps(self):
        for number in range(150):
            await quorate.step(f"step {number}", int)
        raise ValueError


@pytest.fixture(autouse=True)
def refusals(monkeypatch):
    def refusing(method, cost):
        async def call(*args, **options):
            if (left := commands_left.get()) is not None:
                if left[0] <= 0:
                    raise quorate.NoQuorum("injected")
                left[0] -= cost
            return await method(*args, **options)

        return call

    monkeypatch.setattr(Group, "propose", refusing(Group.propose, 1))
    monkeypatch.setattr(Group, "read_point", refusing(Group.read_point, 0))
    monkeypatch.setattr(Members, "_change", refusing(Members._change, 1))


async def names(rows):
    return [str(row) async for row in rows]


async def put_many(host):
    queue = host.queue("jobs")
    return lambda: queue.put_many(range(3000)), lambda: names(queue.list())


async def purge_queue(host):
    await (queue := host.queue("jobs")).put_many(range(3000))
    return queue.purge, lambda: names(queue.list())


async def forget_group(host):
    await (topic := host.topic("orders")).publish("paid", 1)
    await anext(topic.watch(group="mailers", after=0))
    rows = host.kv.namespace("quorate.topics", reserved=True)
    return lambda: topic.forget("mailers"), lambda: names(rows.range())


async def clear_cache(host):
    await (cache := host.cache("pages")).get_or_compute("home", lambda: 1)
    return cache.clear, lambda: cache.get("home")


async def configure_host(host):
    rows = host.kv.namespace(host_overrides.NAMESPACE, reserved=True)
    return lambda: host.agents.drain("a"), lambda: names(rows.range(host_overrides.PREFIX))


async def failed_run(host):
    started = await host.runs.start(host.agents.get(Worker, "worker").steps())
    with pytest.raises(ValueError):
        await started

    async def look():
        return len(host.runtime.group.machine.kv_range(ns=STEPS))

    return started, look


async def retry_run(host):
    started, look = await failed_run(host)
    return lambda: started.retry(step="step 0"), look


async def delete_run(host):
    started, look = await failed_run(host)
    return started.delete, look


async def outcomes_after_a_change(prepare):
    """Return the outcomes of the refused calls that have changed something."""
    outcomes = []
    for commands in range(1, 20):
        async with VirtualCluster.local(1) as cluster:
            call, look = await prepare(cluster.hosts["a"])
            before = await look()

            async def refused(call=call, commands=commands):
                commands_left.set([commands])
                await call()

            try:
                await asyncio.create_task(refused())
                return outcomes
            except quorate.QuorateError as error:
                outcomes += [error.outcome] * (await look() != before)
    raise AssertionError("the operation never succeeded")


@pytest.mark.parametrize(
    "prepare",
    [put_many, purge_queue, forget_group, clear_cache, configure_host, retry_run, delete_run],
)
def test_an_error_after_a_change_does_not_deny_it(prepare):
    assert set(run(outcomes_after_a_change(prepare))) == {"unknown"}


def test_an_untracked_outcome_is_found(monkeypatch):
    monkeypatch.setattr(retry.OutcomeTracker, "__exit__", lambda *_: None)
    assert "not_applied" in run(outcomes_after_a_change(clear_cache))


def test_a_replacement_that_has_added_the_new_host_says_so():
    async def main():
        async with VirtualCluster.local(3) as cluster:
            members = cluster.hosts["a"].members
            await cluster.restart("d", peers={}, join=True)
            commands_left.set([1])
            with pytest.raises(quorate.Unavailable) as raised:
                await members.replace("b", "d", "d:1")
            commands_left.set(None)
            assert (raised.value.outcome, members.get("d").role) == ("unknown", "voter")

    run(main())
