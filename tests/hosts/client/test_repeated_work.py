"""The calls of a client's handlers take effect once across their attempts."""

import asyncio

import pytest

from tests.hosts.client.cluster_support import connected, scenario
from tests.hosts.test_repeated_work import Wallet, make_calls

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("kind", ["job", "group"])
@scenario
async def test_a_retried_handler_repeats_nothing(kind):
    async with connected() as (host, client):
        host.agents.register(Wallet)
        attempts, done = [], asyncio.Event()

        async def handle(_):
            await make_calls(client)  # it checks the results of its asks
            attempts.append(None)
            if len(attempts) < 3:
                raise ConnectionError("the ledger is down")
            done.set()

        queue, topic = client.queue("work"), client.topic("work")
        await queue.put(1)
        await topic.publish("paid", 1)
        source = queue if kind == "job" else topic.watch(group="g", after=0)
        worker = asyncio.create_task(source.work(handle))
        await asyncio.wait_for(done.wait(), 60)
        worker.cancel()
        await asyncio.wait([worker])
        assert await host.agents.get(Wallet, "wallet").read("nested") == 1
        assert len([job async for job in host.queue("mail").take(wait=False)]) == 3
        assert (await host.topic("news").info())["messages"] == 1
