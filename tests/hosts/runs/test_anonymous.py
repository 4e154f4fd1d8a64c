"""A durable method of an anonymous agent is refused at once, and leaves no run behind."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.model import durable
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario


class Writer(quorate.Agent):
    @quorate.durable
    async def report(self):
        return "done"

    async def ping(self):
        return "pong"


async def refused_on(hosts):
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Writer)
            await host.agents.ready()
        spawned = await cluster.hosts["a"].agents.spawn(Writer)
        host = list(cluster.hosts.values())[-1]
        for writer in (spawned, host.agents.get(spawned.name)):
            for call in (
                lambda one: one.report(),
                lambda one: one.ask.report(),
                lambda one: anext(one.report()),
                lambda one: one.options(request_id="r", retry=3).report(),
                lambda one: host.runs.start(one.report()),
                lambda one: host.runs.schedule("tick", one.report(), every=1),
            ):
                with pytest.raises(quorate.UsageError, match="'report' needs an agent with a name"):
                    async with asyncio.timeout(1):
                        await call(writer)
            writer.tell.report()
            assert await writer.ping() == "pong"
        await pause(3)
        assert await host.runs.list() == []


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_every_way_of_starting_a_run_is_refused(hosts):
    run_scenario(refused_on(hosts))


def test_injected_bug_the_call_is_accepted(monkeypatch):
    monkeypatch.setattr(durable, "check_durable", lambda name, method: None)
    with pytest.raises(TimeoutError):
        run_scenario(refused_on(1))
