# pyright: basic, reportMissingImports=false
"""A benchmark process that runs LangGraph graphs with one checkpointer, or is only a quorate host.

Run by the harness, in a separate Python: `langgraph_worker.py SETTINGS_AS_JSON`.
"""

import asyncio
import json
import operator
import os
import sys
from contextlib import AsyncExitStack
from functools import partial
from typing import Annotated, Any, TypedDict
from uuid import uuid4

import uvloop

import quorate
import quorate.sync
from quorate.bench.load.durable_runs import STEPS, whole_runs
from quorate.bench.workers.kv_commands import HostCommands
from quorate.chaos.process.worker import Command, serve

POOL_CONNECTIONS = 16
READY_S = 60.0


class State(TypedDict):
    log: Annotated[list[bytes], operator.add]


def step(state: State) -> State:
    return {"log": [os.urandom(100)]}


async def async_step(state: State) -> State:
    return step(state)


async def open_saver(stack: AsyncExitStack, settings: dict[str, Any], cluster: Any) -> Any:
    if cluster is not None:
        from quorate.langgraph import QuorateSaver

        return QuorateSaver(cluster)
    if "sqlite" in settings:
        from langgraph.checkpoint.sqlite.aio import AsyncSqliteSaver

        saver = await stack.enter_async_context(
            AsyncSqliteSaver.from_conn_string(settings["sqlite"])
        )
        await saver.setup()
        await saver.conn.execute("PRAGMA synchronous=FULL")
        return saver
    from langgraph.checkpoint.postgres.aio import AsyncPostgresSaver
    from psycopg.rows import dict_row
    from psycopg_pool import AsyncConnectionPool

    options = {"autocommit": True, "prepare_threshold": 0, "row_factory": dict_row}
    pool = AsyncConnectionPool(
        settings["postgres"], min_size=POOL_CONNECTIONS, kwargs=options, open=False
    )
    saver = AsyncPostgresSaver(await stack.enter_async_context(pool))
    await saver.setup()
    return saver


def compiled(node: Any, saver: Any) -> Any:
    from langgraph.graph import START, StateGraph

    builder = StateGraph(State).add_sequence([(f"step{n}", node) for n in range(STEPS)])
    return builder.add_edge(START, "step0").compile(saver)


def new_thread() -> Any:
    return {"configurable": {"thread_id": str(uuid4())}}


async def main(stack: AsyncExitStack, settings: dict[str, Any]) -> None:
    cluster: Any = None
    if "host" in settings:
        cluster = quorate.Host(settings["host"].pop("id"), **settings["host"])
        await cluster.start()
    elif "connect" in settings:
        cluster = await stack.enter_async_context(quorate.connect(settings["connect"]))
    graph = compiled(async_step, await open_saver(stack, settings, cluster))

    async def graph_load(command: Command) -> dict[str, Any]:
        invoke = graph.ainvoke
        if command["blocking"]:
            client = await asyncio.to_thread(
                stack.enter_context, quorate.sync.connect(settings["connect"])
            )
            blocking = compiled(step, await open_saver(stack, settings, client))
            invoke = partial(asyncio.to_thread, blocking.invoke)

        def run(caller: int) -> Any:
            return invoke({"log": []}, new_thread(), durability="sync")

        return (await whole_runs(run, command["threads"], command["seconds"])).to_json()

    async def leader(command: Command) -> str:
        await cluster.ready(READY_S)
        return cluster.status()["leader"]

    totals = HostCommands(cluster).totals
    await serve({"graph_load": graph_load, "leader": leader, "totals": totals})


async def until_stopped() -> None:
    async with AsyncExitStack() as stack:
        await main(stack, json.loads(sys.argv[1]))


if __name__ == "__main__":
    os.environ["LANGSMITH_TRACING_V2"] = "false"  # this name takes precedence over the others
    uvloop.run(until_stopped())
