# pyright: basic, reportMissingImports=false
"""A benchmark process that embeds DBOS and generates load on it.

It calls an async workflow of async steps directly, without a queue and with the DBOS defaults.

Run by the harness, in a separate Python: `dbos_worker.py HOST DATABASE_URL`.
"""

import sys
from typing import Any

import psycopg
import uvloop
from dbos import DBOS

from quorate.bench.load.orders import Order, pass_on, run_orders
from quorate.chaos.process.worker import Command, serve

CREATE_COUNTER = "SELECT pg_advisory_xact_lock(1); CREATE TABLE IF NOT EXISTS tally AS SELECT 0 n"


pass_on_step = DBOS.step()(pass_on)


@DBOS.workflow()
async def process(order: Order, steps: int) -> Order:
    for _ in range(steps):
        order = await pass_on_step(order)
    return order


async def order_load(command: Command) -> dict[str, Any]:
    if command["steps"]:
        return await run_orders(command, lambda _, order: process(order, command["steps"]))
    # The row's lock admits one writer, so one connection for each process keeps it busy.
    async with await psycopg.AsyncConnection.connect(url, autocommit=True) as database:
        await database.execute(CREATE_COUNTER)
        return await run_orders(command, lambda *_: database.execute("UPDATE tally SET n = n + 1"))


if __name__ == "__main__":
    host, url = sys.argv[1:]
    DBOS(config={"name": "bench", "system_database_url": url, "executor_id": host})
    DBOS.launch()
    try:
        uvloop.run(serve({"order_load": order_load}))
    finally:
        DBOS.destroy()
