"""A small shop with five typical bugs, and the test that its author would write.

`test_five_bugs.py` runs this file with pytest. Each bug is one branch on `world.bug`.
"""

import asyncio
import os
from collections import Counter
from contextlib import suppress

import pytest

import quorate

BUGS = ("weak_counter", "blind_retry", "repeated_job", "effect_outside_step", "stale_read")
FIRST_SEED = int(os.environ.get("SHOP_FIRST_SEED", "0"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("SHOP_SEEDS", "20")))
ORDERS = 12


class Service:
    """A fake external service, which ignores a repeated idempotency key."""

    def __init__(self):
        self.done, self.keys = Counter(), set()

    async def call(self, order, key=None):
        await asyncio.sleep(0.01)
        if key is None or key not in self.keys:
            self.keys.add(key)
            self.done[order] += 1


class ExternalSystems:
    """Everything outside the cluster."""

    def reset(self, bug):
        self.bug, self.mail, self.courier, self.unknown_orders = bug, Service(), Service(), []


world = ExternalSystems()


class Invoices(quorate.Agent):
    async def next_number(self) -> int:
        number = await self.state.get("last", default=0) + 1
        level = "eventual" if world.bug == "weak_counter" else None
        await self.state.put("last", number, consistency=level)
        return number


class Wallet(quorate.Agent):
    consistency = "strong"

    async def spend(self, cents: int) -> int:
        spent = await self.state.get("spent", default=0) + cents
        await self.state.put("spent", spent)
        return spent


class Shipping(quorate.Agent):
    @quorate.durable
    async def ship(self, order: int) -> None:
        if world.bug == "effect_outside_step":
            await world.courier.call(order)
        else:
            await quorate.step("book", book_courier, order)
        await quorate.step("pack", asyncio.sleep, 0.2)


async def book_courier(order: int) -> None:
    await world.courier.call(order, key=quorate.request_id.get())


def orders_of(host):
    return host.store("orders", consistency="eventual" if world.bug == "stale_read" else "strong")


async def send_receipts(host):
    async def send(order: int) -> None:
        if await orders_of(host).get(f"order/{order}", default=None) is None:
            world.unknown_orders.append(order)
        await world.mail.call(order, key=None if world.bug == "repeated_job" else order)

    await host.queue("receipts", retry=100).work(send, ttl=2)


async def persist(call):
    """Repeat a call until it succeeds."""
    while True:
        with suppress(quorate.QuorateError):
            return await call()
        await asyncio.sleep(0.2)


async def place_order(host, order):
    invoice = await persist(host.agents.get(Invoices, "invoices").next_number)
    wallet = host.agents.get(Wallet, "wallet")
    if world.bug != "blind_retry":
        wallet = wallet.options(request_id=f"pay-{order}")
    await persist(lambda: wallet.spend(100))
    await persist(lambda: orders_of(host).put(f"order/{order}", invoice))
    await persist(lambda: host.queue("receipts", retry=100).put(order, request_id=f"mail-{order}"))
    shipping = host.agents.get(Shipping, f"shipping:{order}")
    run = await persist(lambda: host.runs.start(shipping.ship(order), request_id=f"ship-{order}"))
    return invoice, run


FAILED_BUGS = set()


@pytest.fixture(params=["correct", *BUGS], autouse=True)
def bug(request):
    """Choose the bug. Once a seed has found it, skip the others unless all are to be counted."""
    if request.param in FAILED_BUGS and "SHOP_COUNT" not in os.environ:
        pytest.skip("already found")
    world.reset(request.param)
    failed = request.session.testsfailed
    yield
    if request.session.testsfailed > failed:
        FAILED_BUGS.add(request.param)


@pytest.mark.quorate(
    hosts=3,
    agents=[Invoices, Wallet, Shipping],
    on_start=send_receipts,
    virtual=True,
    nemesis="kills,cuts",
    seeds=SEEDS,
)
async def test_shop(quorate_cluster):
    host, placed = quorate_cluster.hosts["a"], []
    for order in range(ORDERS):
        placed.append(await place_order(host, order))
        await asyncio.sleep(0.5)
    await quorate_cluster.calm()
    for _, run in placed:
        await run
    await asyncio.sleep(5)

    once_each = dict.fromkeys(range(ORDERS), 1)
    assert len({invoice for invoice, _ in placed}) == ORDERS, "weak_counter"
    assert await host.agents.get(Wallet, "wallet").spend(0) == 100 * ORDERS, "blind_retry"
    assert world.mail.done == once_each, "repeated_job"
    assert world.courier.done == once_each, "effect_outside_step"
    assert not world.unknown_orders, "stale_read"
