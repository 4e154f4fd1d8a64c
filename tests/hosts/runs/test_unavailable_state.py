"""Steps that use their agent's state while the hosts that keep it are away."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import FAST


class Reader(quorate.Agent):
    @quorate.durable
    async def work(self, how):
        return await quorate.step("turn", getattr(self, how))

    async def count(self):
        count = await self.state.get("count", default=0) + 1
        await pause(1)
        await self.state.put("count", count, consistency="strong")
        return count

    async def refuse(self):
        raise quorate.NotCommitted("of something else")


async def test_a_step_waits_for_the_owners_of_its_state():
    async with VirtualCluster.local(5, **{**FAST, "agent_lease_s": 30}) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Reader)
            await host.agents.ready()
        host = cluster.hosts["a"]
        readers = [  # the state of one in ten is on c, d and e
            await host.agents.start(Reader, f"r{n}", hints={"host": "a"}) for n in range(40)
        ]
        runs = [await host.runs.start(reader.work("count")) for reader in readers]
        await pause(0.2)
        for owner in "cde":
            await cluster.kill(owner)
        await pause(2)
        for owner in "cde":
            await cluster.restart(owner)
        assert [await run for run in runs] == [1] * 40


async def test_other_unavailable_errors_fail_the_step():
    async with one_on_b(Reader) as (_, reader):
        with pytest.raises(quorate.NotCommitted, match="of something else"):
            await reader.work("refuse")
