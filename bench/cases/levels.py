"""Measures each consistency level, with plain py-lmdb on the same disk as a baseline.

Three host processes share each load. Repetitions alternate with py-lmdb, which also gets three
processes. Local writes count only once they are acknowledged as durable. `behind_s` is how far the
other hosts lagged when the load ended, which shows whether the rate is sustainable.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import NamedTuple

from quorate.bench.cases.agents_calls import cpu_us, row
from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load, together
from quorate.bench.report.summary_stats import median
from quorate.bench.systems.processes import HOSTS, run_load
from quorate.bench.systems.quorate_stores import StoreGroup
from quorate.chaos.process.child import Child, kill_all, python_command

KEYS = 10_000
VALUE_BYTES = 100
MANY = 1024
PER_COMMIT = MANY // len(HOSTS)


class Case(NamedTuple):
    """One row. `in_flight` 0: bursts of calls that are answered from memory."""

    name: str
    op: str
    level: str
    in_flight: int
    hosts: tuple[str, ...] = HOSTS


ENDS = (
    Case("local reads", "get", "default", 0),
    Case("local reads, level named", "get", "local", 0),
    Case("session reads", "get", "session", 0),
    Case("linearizable reads", "get", "linearizable", MANY),
    Case("eventual writes", "put", "eventual", MANY),
    Case("eventual writes, contended", "put", "contended", MANY),
    Case("session writes", "put", "session", MANY),
    Case("CRDT increments", "put", "crdt", MANY),
    Case("strong writes", "put", "strong", MANY),
    Case("one client, local read", "get", "default", 0, ("a",)),
    Case("one client, session read", "get", "session", 0, ("a",)),
    Case("one client, linearizable read", "get", "linearizable", 1, ("a",)),
    Case("one client, eventual write", "put", "eventual", 1, ("a",)),
    Case("one client, session write", "put", "session", 1, ("a",)),
    Case("one client, CRDT increment", "put", "crdt", 1, ("a",)),
    Case("one client, strong write", "put", "strong", 1, ("a",)),
)

LADDER = (8, 64)
"""The concurrency levels between one client and `MANY`, summed over all hosts."""
CASES = (
    *ENDS,
    *(
        Case(f"{case.name}, {in_flight} in flight", case.op, case.level, in_flight)
        for case in ENDS
        if case.in_flight == MANY and case.level != "contended"
        for in_flight in LADDER
    ),
)


class LmdbCase(NamedTuple):
    """A py-lmdb case. `beside` names the quorate case that it is compared with."""

    name: str
    beside: str
    op: str
    per_commit: int


ALONE = (
    LmdbCase("read transaction and get", "local reads", "get", 1),
    LmdbCase(f"commit of {PER_COMMIT} puts, synced", "eventual writes", "put", PER_COMMIT),
    LmdbCase("commit of 1 put, synced", "one client, eventual write", "put", 1),
    LmdbCase(
        f"commit of {PER_COMMIT} read-add-puts, synced", "CRDT increments", "increment", PER_COMMIT
    ),
)


async def ask(context: Context) -> None:
    """Every case, `repetitions` times."""
    loads: dict[tuple[str, str], list[Load]] = {}
    more: dict[str, dict[str, list[float]]] = {}
    for _ in range(context.plan.repetitions):
        async with context.running(StoreGroup) as group:
            await group.open(KEYS, VALUE_BYTES)
            cost = await group.all("generator", seconds=min(0.3, context.plan.seconds))
            for case in CASES:
                load, extra = await _one(context, group, case)
                loads.setdefault(("quorate", case.name), []).append(load)
                for name, value in extra.items():
                    more.setdefault(case.name, {}).setdefault(name, []).append(value)
                context.echo(f"levels: {case.name}: {load.ops_per_s:,.0f}/s")
                _publish(context, loads, more, median(cost))
        async with context.fresh_folder("lmdb-alone") as folder:
            for alone in ALONE:
                load = await _alone(context, folder, alone)
                loads.setdefault(("py-lmdb", alone.name), []).append(load)
                context.echo(f"levels: py-lmdb alone, {alone.name}: {load.ops_per_s:,.0f}/s")
                _publish(context, loads, more, median(cost))


async def _one(context: Context, group: StoreGroup, case: Case) -> tuple[Load, dict[str, float]]:
    window = context.plan.brief if case.in_flight in LADDER else context.plan.window
    work = {"op": case.op, "level": case.level, "in_flight": case.in_flight, **window}
    before = group.cpu()
    load = await group.load_levels(work, case.hosts)
    used_s = group.cpu() - before
    extra = {"cpu_us_per_op": cpu_us(used_s, load, window)}
    if case.op == "put" and case.level != "strong":
        extra["behind_s"] = await group.even()
        await group.all("flush")
    return load, extra


async def _alone(context: Context, folder: Path, alone: LmdbCase) -> Load:
    """py-lmdb in as many processes as there are hosts."""
    children: list[Child] = []
    try:
        for host in HOSTS:
            settings = {"data": str(folder / f"{alone.op}-{alone.per_commit}-{host}")}
            command = python_command("quorate.bench.peers.lmdb_alone", settings)
            log = folder / f"{host}.stderr"
            children.append(await Child.start(f"lmdb {host}", command, log=log))
        loaded = children[:1] if alone.beside.startswith("one client") else children
        work = {"op": alone.op, "per_commit": alone.per_commit, **context.plan.window}
        loads = (
            run_load(child, "load", keys=KEYS, value_bytes=VALUE_BYTES, **work) for child in loaded
        )
        return together(await asyncio.gather(*loads))
    finally:
        await kill_all(children)


def _publish(
    context: Context,
    loads: dict[tuple[str, str], list[Load]],
    more: dict[str, dict[str, list[float]]],
    generator_ns: float,
) -> None:
    beside = {alone.name: alone.beside for alone in ALONE}
    context.found["levels"] = {
        "generator_ns": generator_ns,
        "rows": [
            {
                **row(system, name, found),
                **({"beside": beside[name]} if system == "py-lmdb" else {}),
                **({k: median(v) for k, v in more[name].items()} if name in more else {}),
            }
            for (system, name), found in loads.items()
        ],
    }
