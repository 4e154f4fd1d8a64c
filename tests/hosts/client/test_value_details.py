"""A client keeps the unset fields of models and the order of dicts."""

import pytest

from tests.core.values.typed.test_details import Query
from tests.hosts.agents.test_value_details import Editor, check_routes
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.processes


@scenario
async def test_every_route_of_a_client_keeps_the_details() -> None:
    async with connected() as (host, client):
        host.agents.register(Editor)
        await check_routes(client)
        await client.kv.put("k", Query({"b": 1, "a": 2}))
        assert list((await client.kv.get("k", type=Query)).order_by) == ["b", "a"]
        await client.kv.cas("k", 1, expected=Query({"a": 2, "b": 1}))
