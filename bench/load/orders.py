"""The load of the benchmark `realistic`, shared by all systems: runs that pass on an order."""

from collections.abc import Awaitable, Callable
from typing import Any

from pydantic import BaseModel

from quorate.bench.load.durable_runs import whole_runs
from quorate.chaos.process.worker import Command


class Line(BaseModel):
    """About 100 bytes as JSON."""

    sku: str
    title: str
    quantity: int
    cents: int
    tags: list[str]


class Order(BaseModel):
    lines: list[Line]


async def pass_on(order: Order) -> Order:
    return order


async def run_orders(
    command: Command, run: Callable[[int, Order], Awaitable[object]]
) -> dict[str, Any]:
    """Have each caller await `run(caller, order)` repeatedly, with an order of `kilobytes`."""
    lines = [
        Line(
            sku=f"sku-{n:06}",
            title=f"Loose tea, blend {n}",
            quantity=2,
            cents=450,
            tags=["tea", "new"],
        )
        for n in range(10 * command["kilobytes"])
    ]
    order, callers, seconds = Order(lines=lines), command["callers"], command["seconds"]
    return (await whole_runs(lambda n: run(n, order), callers, seconds, steps=1)).to_json()
