"""A client's writes carry the locks of their caller."""

import asyncio

import pytest

import quorate
from tests.core.coordination import fence_support
from tests.hosts import fenced_holders
from tests.hosts.client.cluster_support import PATIENT, Line, connected, hosts, scenario, until

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("exercise", [*fence_support.SCENARIOS, *fenced_holders.SCENARIOS])
@scenario
async def test_through_a_client(exercise) -> None:
    async with connected() as (host, client):
        await exercise(client, host)


@scenario
async def test_the_lock_of_a_host_fences_a_client_and_a_thread() -> None:
    def write() -> None:
        asyncio.run_coroutine_threadsafe(client.kv.put("k", 1), client.loop).result()

    async with connected() as (host, client):
        fence_support.deafen(host)
        with pytest.raises(quorate.LockLost):
            async with host.lock("l"):
                await fence_support.revoke(host)
                with pytest.raises(quorate.LockLost):
                    await client.request("kv.put", key="k", value=1)
                await asyncio.to_thread(write)
        assert await client.kv.get("k") is None


@pytest.mark.parametrize("step", ["session", "own lease", "claim"])
@scenario
async def test_a_lock_is_taken_although_an_answer_is_lost_with_its_connection(step) -> None:
    async with hosts() as cluster, Line(cluster.hosts["a"]) as line:
        group = cluster.hosts["a"].runtime.group
        async with quorate.connect(line.address, **PATIENT) as client:
            if step == "claim":
                await client.leases.session()
            revision = group.machine.revision
            lock = client.lock("l", ttl=60 if step == "own lease" else None)
            line.back.clear()
            taking = asyncio.create_task(lock.acquire())
            await until(lambda: group.machine.revision > revision)
            await line.drop_connections()
            line.back.set()
            await taking
            await lock.release()
            assert await lock.holders() == []
