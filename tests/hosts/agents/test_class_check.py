"""A typed proxy reaches only the agents of its class."""

import asyncio

import pytest

import quorate
from quorate.hosts.agents.directory.directory import Directory
from tests.hosts.queues.support import fails_if, on_three_hosts, with_and_without_bug
from tests.hosts.runs.hosts import pause


class Entity(quorate.Agent):
    async def cancel(self):
        await self.state.put("cancelled", True)

    async def is_cancelled(self):
        return bool(await self.state.get("cancelled"))

    async def items(self):
        yield 1

    @quorate.durable
    async def close(self): ...


class Customer(Entity): ...


class Order(Entity): ...


class Clerk(quorate.Agent):
    async def notify(self):
        self.agents.get(Order, "42").options(delivery="exactly_once").tell.cancel()

    @quorate.durable
    async def call_child(self):
        await self.agents.get(Order, "42").close()

    @quorate.durable
    async def start_child(self):
        await self.agents.runs.start(self.agents.get(Order, "42").close())


@with_and_without_bug
@pytest.mark.parametrize("caller", ["a", "b"])  # only "a" has the class `Customer`
def test_no_call_reaches_an_agent_of_another_class(caller, is_injected, monkeypatch):
    if is_injected:
        monkeypatch.setattr(Directory, "class_error", lambda *_: None)
    outcomes = []

    @on_three_hosts
    async def scenario(cluster, _):
        customer = await cluster.hosts["a"].agents.start(Customer, "42")
        host = cluster.hosts[caller]
        order, clerk = host.agents.get(Order, "42"), host.agents.get(Clerk, "clerk")
        calls = [
            *(order.cancel(), order.ask.cancel(), order.options(retry=3).cancel()),
            *(anext(order.items()), order.close(), host.runs.start(order.close())),
            host.runs.schedule("daily", order.close(), every=60),
            *(clerk.notify(), clerk.call_child(), clerk.start_child()),
        ]
        outcomes.extend(await asyncio.gather(*calls, return_exceptions=True))
        for delivery in ("at_most_once", "at_least_once", "exactly_once"):
            order.options(delivery=delivery).tell.cancel()
        await pause(10)
        outcomes.extend(host.agents.dead_letters())
        assert await customer.is_cancelled() == is_injected

    scenario()
    with fails_if(is_injected):
        assert sum("Customer" in text and "Order" in text for text in map(str, outcomes)) == 13, (
            outcomes
        )


@on_three_hosts
async def test_of_two_classes_that_race_for_a_name_one_wins(cluster, _):
    calls = [cluster.hosts["a"].agents.get(cls, "42").cancel() for cls in (Order, Customer, Order)]
    first, second, third = await asyncio.gather(*calls, return_exceptions=True)
    assert (first, type(second), third) == (None, quorate.WrongType, None)


@pytest.mark.parametrize(
    "attributes",
    [
        {"kind": f"{__name__}:Customer"},
        {"kind": "__main__:Customer"},
        {"former_kinds": (f"{__name__}:Customer",)},
    ],
)
def test_other_names_of_a_class_and_its_bases_reach_it(attributes):
    alias = type("Alias", (quorate.Agent,), {"cancel": Entity.cancel, **attributes})

    @on_three_hosts
    async def scenario(cluster, _):
        a, b, c = (host.agents for host in cluster.hosts.values())
        await a.start(Customer, "42")
        for agents, cls in ((a, Entity), (c, Entity), (b, alias), (c, "unknown")):
            await agents.get(cls, "42").cancel()
        await b.start(alias, "43")
        await a.get(Customer, "43").cancel()

    scenario()


@on_three_hosts
async def test_a_host_that_lags_accepts_the_class_of_a_replacement(cluster, _):
    leader = await cluster.leader()
    follower = next(host for host in cluster.hosts.values() if host is not leader)
    for cls in (Customer, Order) * 5:
        await leader.agents.start(cls, "42", on_conflict="replace", hints={"host": leader.id})
        await follower.agents.get(cls, "42").cancel()
