"""A tuple in a register or a sequence comes back as a tuple, on every route."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.processes
SEAT = {"seats": [(3, 7)]}


async def write(store):
    await store.lww_register("lww").set((3, 7))
    await store.mv_register("mv").set(SEAT)
    await store.sequence("sequence").append((3, 7))
    await store.or_map("map")["field"].set(SEAT)


async def check(store):
    assert await store.lww_register("lww").value() == (3, 7)
    assert await store.mv_register("mv").value() == [SEAT]
    assert await store.sequence("sequence").value() == [(3, 7)]
    assert await store.or_map("map").value() == {"field": SEAT}
    assert await store.or_map("map")["field"].value() == SEAT


class Keeper(quorate.Agent):
    async def write(self):
        await write(self.state)
        await check(self.state)

    async def check(self):
        await check(self.state)


async def test_a_tuple_comes_back_on_an_owner_on_another_host_and_in_an_agent():
    async with VirtualCluster.local(2) as cluster:
        for writer in cluster.hosts.values():
            await write(writer.store(writer.id, replicas=1))
            for reader in cluster.hosts.values():
                await check(reader.store(writer.id, replicas=1, consistency="eventual"))
        keeper = await cluster.hosts["a"].agents.start(Keeper, "keeper")
        await keeper.write()
        await keeper.check()


@scenario
async def test_a_tuple_comes_back_on_a_client():
    async with connected() as (_, client):
        await write(client.store("s"))
        await check(client.store("s"))
