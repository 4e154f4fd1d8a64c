"""Short runs that charge twice after a crash, and the test that their author would write.

`test_run_bugs.py` runs this file with pytest.
"""

import asyncio
import os

import pytest

import quorate

BUGS = ("before_step", "after_step", "repeated_step")
ORDERS = 10
charges: list[str] = []


async def charge(order: int, key: str | None) -> None:
    await asyncio.sleep(0.05)
    if key is None or key not in charges:
        charges.append(key or f"order {order}")


class Till(quorate.Agent):
    @quorate.durable
    async def buy(self, order: int, bug: str) -> None:
        if bug == "before_step":
            charges.append(f"order {order}")
        if bug in ("before_step", "after_step"):
            await quorate.step("log", asyncio.sleep, 0.05)
        else:
            key = None if bug == "repeated_step" else f"order {order}"
            await quorate.step("charge", charge, order, key)
        if bug == "after_step":
            charges.append(f"order {order}")


@pytest.mark.parametrize("agent", ["till", "till:{}"], ids=["shared", "own"])
@pytest.mark.parametrize("bug", ["correct", *BUGS])
@pytest.mark.quorate(
    hosts=3,
    agents=[Till],
    virtual=True,
    nemesis="kills,cuts",
    seeds=int(os.environ.get("PAYMENT_SEEDS", "20")),
)
async def test_each_order_is_charged_once(quorate_cluster, bug, agent):
    charges.clear()
    host = quorate_cluster.hosts["a"]
    for order in range(ORDERS):
        call = host.agents.get(Till, agent.format(order)).buy(order, bug)
        await (await host.runs.start(call, request_id=f"o{order}", timeout=60, retry=20))
    assert len(charges) == ORDERS, "charged twice"
