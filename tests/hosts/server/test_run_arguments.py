"""A host that knows a workflow refuses invalid arguments at once, through every interface."""

import aiohttp
import pydantic
import pytest

import quorate

pytestmark = pytest.mark.sockets


class Order(pydantic.BaseModel):
    count: int = pydantic.Field(gt=0)


class Shop(quorate.Agent):
    @quorate.durable
    async def order(self, order: Order) -> int:
        return order.count


WITH_SHOP = pytest.mark.quorate(agents=[Shop], admin="127.0.0.1:0")
REFUSAL = "(?s)the argument 'order': .*greater than 0"


@WITH_SHOP
async def test_http_refuses_invalid_arguments(quorate_cluster):
    host = quorate_cluster.hosts["a"]
    await host.agents.start(Shop, "shop")
    call = {"agent": "shop", "method": "order"}
    async with aiohttp.ClientSession(f"http://{host.admin_address}") as http:
        for method, path, more in [
            ("POST", "/v1/runs", {"args": [{"count": 0}]}),
            ("POST", "/v1/runs", {"kwargs": {"order": {"count": 0}}}),
            ("PUT", "/v1/schedules/hourly", {"args": [{"count": 0}], "every": 3600}),
        ]:
            async with http.request(method, path, json=call | more) as response:
                problem = await response.json()
            assert (response.status, problem.get("outcome")) == (400, "not_applied")
            assert "greater than 0" in problem["detail"]
        assert not any((await host.runs.count()).values())
        assert not await host.runs.schedules()

        async with http.post("/v1/runs", json=call | {"args": [{"count": 2}]}) as response:
            assert await host.runs.get((await response.json())["id"]) == 2


@WITH_SHOP
async def test_every_proxy_refuses_invalid_arguments(quorate_cluster):
    host = quorate_cluster.hosts["a"]
    await host.agents.start(Shop, "shop")
    async with quorate.connect(host.admin_address) as client:
        for caller in (host, client):
            for shop in (caller.agents.get(Shop, "shop"), caller.agents.get("shop")):
                with pytest.raises(quorate.UsageError, match=REFUSAL):
                    await caller.runs.start(shop.order({"count": 0}))
                assert await (await caller.runs.start(shop.order(Order(count=2)))) == 2


@WITH_SHOP
async def test_arguments_for_newer_code_are_not_checked(quorate_cluster):
    host = quorate_cluster.hosts["a"]
    await host.agents.start(Shop, "shop")
    newer = host.agents.get("shop").options(min_version=2)
    run = await host.runs.start(newer.order({"count": 0}), request_id="order")
    # A start that is repeated after a deploy finds its run, whatever the code now accepts.
    repeated = host.agents.get("shop").order({"count": 0})
    assert (await host.runs.start(repeated, request_id="order")).id == run.id
