"""Five bugs that only a lost lease, a passivation, a deploy or a long wait reveals.

`test_thresholds.py` runs this file. Each test follows the guide, and has a correct variant.
"""

import asyncio
import os
from contextlib import suppress

import pytest

import quorate

DAY = 86_400
SEEDS = int(os.environ.get("SERVICE_SEEDS", "20"))
NEMESIS = os.environ.get("SERVICE_NEMESIS", "kills,cuts,leases,unloads")
pytestmark = pytest.mark.parametrize("has_bug", [True, False], ids=["bug", "correct"])


def recipe(*agents):
    return pytest.mark.quorate(hosts=3, agents=agents, virtual=True, nemesis=NEMESIS, seeds=SEEDS)


async def keep_calling(call):
    for _ in range(100):
        with suppress(quorate.QuorateError):
            await call()
        await asyncio.sleep(0.4)


@recipe()
async def test_lock(quorate_cluster, has_bug):
    handled = (quorate.Unavailable, quorate.LeaseExpired, *[quorate.LockLost] * (not has_bug))

    async def refresh_reports(host):
        while True:
            with suppress(*handled):
                async with host.election("reports").campaign():
                    await asyncio.Event().wait()
            await asyncio.sleep(1)

    quorate_cluster.on_start(refresh_reports)
    await keep_calling(quorate_cluster.hosts["a"].election("reports").leader)
    await quorate_cluster.calm()


@recipe()
async def test_name(quorate_cluster, has_bug):
    async def announce(host):
        name = f"indexers/{host.id}"
        while True:
            with suppress(quorate.QuorateError):
                lease = await host.leases.session() if has_bug else None
                return await host.registry.register(name, 1, on_conflict="replace", lease=lease)
            await asyncio.sleep(1)

    quorate_cluster.on_start(announce)
    registry = quorate_cluster.hosts["a"].registry
    await keep_calling(lambda: registry.list("indexers/*"))
    await quorate_cluster.calm()
    await asyncio.sleep(15)  # a lease that was given up expires
    assert len(await registry.list("indexers/*")) == 3, "a service is missing"


class Cart(quorate.Agent):
    consistency = "strong"
    total = 0

    async def add(self, qty: int, has_bug: bool) -> int:
        if not has_bug:
            self.total = await self.state.get("total", default=0)
        self.total += qty
        await self.state.put("total", self.total)
        return self.total


@recipe(Cart)
async def test_attribute(quorate_cluster, has_bug):
    cart = await quorate_cluster.hosts["a"].agents.start(Cart, "cart:1", timeout=60, retry=20)
    acknowledged = []

    async def add():
        acknowledged.append(await cart.add(1, has_bug))

    await keep_calling(add)
    await quorate_cluster.calm()
    assert await cart.add(0, has_bug) >= len(acknowledged), "an apple is lost"


def orders(change):
    class Orders(quorate.Agent):
        kind = "Orders"

        @quorate.durable
        async def place(self) -> str:
            if change == "unpatched" or (change == "patched" and quorate.patched("check")):
                await quorate.step("check", asyncio.sleep, 0.05)
            await quorate.step("reserve", asyncio.sleep, 0.05)
            return await quorate.receive("card")

    return Orders


@recipe(orders(None))
async def test_deploy(quorate_cluster, has_bug):
    host = quorate_cluster.hosts["a"]
    call = host.agents.get(orders(None), "orders").place()
    await host.runs.start(call, request_id="order-1", timeout=60, retry=20)
    await asyncio.sleep(5)
    await quorate_cluster.deploy([orders("unpatched" if has_bug else "patched")])
    await quorate_cluster.calm()
    run = quorate_cluster.hosts["a"].runs.get("order-1")
    await run.send("card", "Visa")
    assert await run == "Visa"


class Trial(quorate.Agent):
    consistency = "strong"

    async def begin(self, days: int) -> None:
        await self.remind("end", after=days * DAY)

    async def on_reminder(self, id_, data) -> None:
        await self.state.put("has_ended", True)

    async def has_ended(self) -> bool:
        return await self.state.get("has_ended", default=False)


@recipe(Trial)
async def test_reminder(quorate_cluster, has_bug):
    trial = quorate_cluster.hosts["a"].agents.get(Trial, "trial:1").options(timeout=60, retry=50)
    await trial.begin(14 + has_bug)
    await quorate_cluster.skip(13 * DAY)
    assert not await trial.has_ended()
    await quorate_cluster.skip(DAY + 60)
    assert await trial.has_ended(), "the trial did not end"
