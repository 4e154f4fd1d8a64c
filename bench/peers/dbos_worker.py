# pyright: basic, reportMissingImports=false
"""A benchmark process that embeds DBOS and generates load on it.

It calls an async workflow of async steps directly, without a queue and with the DBOS defaults.

Run by the harness, in a separate Python: `dbos_worker.py HOST DATABASE_URL`.
"""

from __future__ import annotations

import os
import sys
from typing import Any

import uvloop
from dbos import DBOS

from quorate.bench.load.durable_runs import STEPS, whole_runs
from quorate.chaos.process.worker import Command, serve

VALUE = os.urandom(100)


@DBOS.step()
async def give() -> bytes:
    return VALUE


@DBOS.workflow()
async def steps(n: int) -> int:
    for _ in range(STEPS):
        await give()
    return n


async def step_load(command: Command) -> dict[str, Any]:
    return (await whole_runs(steps, command["callers"], command["seconds"])).to_json()


if __name__ == "__main__":
    host, url = sys.argv[1:]
    DBOS(config={"name": "bench", "system_database_url": url, "executor_id": host})
    DBOS.launch()
    try:
        uvloop.run(serve({"step_load": step_load}))
    finally:
        DBOS.destroy()
