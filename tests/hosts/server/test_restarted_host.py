"""What a host answers over HTTP before it has caught up."""

import asyncio

import aiohttp
import pytest

from quorate import Cluster

pytestmark = pytest.mark.sockets


def test_a_host_that_is_not_ready_does_not_deny_a_store():
    async def scenario():
        cluster = Cluster.local(3, admin="127.0.0.1:0")
        async with cluster, aiohttp.ClientSession() as http:
            await cluster.stop_host("c")
            await cluster.hosts["a"].store("carts").put("ann", 1)
            await cluster.stop_host("a")
            await cluster.stop_host("b")
            host = await cluster.restart("c")
            url = f"http://{host.admin_address}/v1/stores/carts/keys/ann"
            async with http.put(url, json=2) as response:
                problem = await response.json()
            assert (response.status, problem["outcome"]) == (503, "not_applied")

    asyncio.run(scenario())
