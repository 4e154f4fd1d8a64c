"""The Agents SDK session and the py-key-value store, through clients of three host processes."""

import asyncio
from contextlib import ExitStack

import pytest

import quorate
from quorate.key_value import QuorateStore
from tests.hosts.adapters import contracts
from tests.hosts.client.cluster_support import scenario
from tests.live.three_hosts import ThreeHosts

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("session and store")]  # one fixture


def client(hosts: ThreeHosts) -> quorate.Client:
    return quorate.connect(hosts.address, **hosts.options)


@scenario
async def test_a_session_meets_its_contracts_through_clients(three_hosts: ThreeHosts) -> None:
    async with client(three_hosts) as first, client(three_hosts) as second:
        await contracts.session_agrees_with_a_list(first, 0, 30, timeout=120)
        await contracts.a_runner_remembers(first, second)
        await contracts.large_values_fit(first, 2 << 20)


@scenario
async def test_the_store_connects_by_itself(three_hosts: ThreeHosts) -> None:
    async with QuorateStore(three_hosts.address, timeout=120) as store:
        await contracts.store_agrees_with_a_dict(store, 0, 20)
        await contracts.store_takes_large_batches(store)
        await store.put("kept", {"n": 1})
    async with store:
        assert await store.get("kept") == {"n": 1}
    assert await asyncio.gather(store.get("kept"), store.get("kept")) == [{"n": 1}] * 2
    await store.close()


@scenario
async def test_callers_outlast_the_leader(three_hosts: ThreeHosts) -> None:
    async with client(three_hosts) as first, client(three_hosts) as second:
        store = QuorateStore(first, timeout=120)
        await store.put("before", {"kept": True})
        with ExitStack() as killed:
            kill = asyncio.create_task(
                asyncio.to_thread(killed.enter_context, three_hosts.leader_killed())
            )
            try:
                while not kill.done():
                    await contracts.writers_and_poppers_share_a_session([first, second], "both", 5)
                await contracts.writers_and_poppers_share_a_session([first, second], "both", 5)
                assert await store.get("before") == {"kept": True}
            finally:
                await kill
                await asyncio.to_thread(killed.close)
