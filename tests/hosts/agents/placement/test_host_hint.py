"""A hint names a host that has only just started or registered the class."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.api.peer_requests import AgentRpc
from tests.scenarios import FAST, run_scenario


class First(quorate.Agent): ...


class Second(quorate.Agent): ...


async def hosts_chosen(size):
    async with VirtualCluster.local(size, **FAST) as cluster:
        here, *_, wanted = cluster.hosts.values()
        chosen = []
        for cls in (First, Second):  # the first class makes a host join, the second changes its row
            here.agents.register(cls)
            await here.agents.start(cls, f"early {cls.__name__}")
            wanted.agents.register(cls)
            await here.agents.start(cls, cls.__name__, hints={"host": wanted.id})
            chosen.append((await here.agents.whereis(cls.__name__)).host == wanted.id)
        await cluster.kill(wanted)
        await cluster.leader()
        await here.agents.start(First, "late", hints={"host": "unknown"}, retry=9)
        return chosen


@pytest.mark.parametrize("size", [3, 5])
def test_the_start_waits_until_the_host_has_announced_itself(size):
    assert run_scenario(hosts_chosen(size)) == [True, True]


def test_injected_bug_the_start_does_not_wait(monkeypatch):
    async def no_wait(*_):
        return None

    monkeypatch.setattr(AgentRpc, "hear_host", no_wait)
    assert run_scenario(hosts_chosen(3)) == [False, False]
