"""Measures how long a host with a long log takes to start.

The log is written directly into the journal of a single host, with one 100-byte put per entry. The
host then starts three times, each timed from process start until it can serve a read:

- With an empty state, so that it replays every entry. This is the worst case.
- After kill -9, with a state a few milliseconds old and the trailing entries.
- After kill -9 under full load, with as many keys as the log had entries.
"""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from quorate.bench.cases.context import Context
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.chaos.process.child import Child, python_command
from quorate.core.wire.port_allocator import free_addresses

WRITE_WITHIN_S = 600.0
START_WITHIN_S = 300.0
SETTLE_S = 2.0


async def ask(context: Context) -> None:
    """Write the log, start three times."""
    async with context.fresh_folder("restart") as folder:
        address = free_addresses(1)[0]
        await _write_log(folder, address, context.plan.log_entries)
        context.echo(f"restart: a log of {context.plan.log_entries:,} entries is written")
        replay_s, revision = await _start(folder, address)
        if revision < context.plan.log_entries - 1:
            raise ValueError(f"only {revision} of the log's writes were applied")
        context.echo(f"restart, applying all entries: {replay_s:.2f} s")
        found = {"entries": context.plan.log_entries, "revision": revision}
        context.found["restart"] = {**found, "replay_s": replay_s}
        again_s, _ = await _start(folder, address, keys=context.plan.log_entries)
        context.echo(f"restart after kill -9: {again_s:.2f} s")
        context.found["restart"] = {**found, "replay_s": replay_s, "restart_s": again_s}
        loaded_s, _ = await _start(folder, address)
        context.echo(f"restart after kill -9 in full load: {loaded_s:.2f} s")
        context.found["restart"]["loaded_s"] = loaded_s


async def _write_log(folder: Path, address: str, entries: int) -> None:
    settings = {"data": str(folder / "a"), "address": address, "entries": entries}
    child = await Child.start(
        "log writer",
        python_command("quorate.bench.workers.log_writer", settings),
        log=folder / "writer.stderr",
        timeout_s=WRITE_WITHIN_S,
    )
    await child.stop(10.0)


async def _start(folder: Path, address: str, keys: int = 0) -> tuple[float, int]:
    """Start the host, then kill it. Return the seconds until it served, and its revision."""
    group = QuorateGroup(("a",))
    group.folder, group.peers = folder, {"a": address}
    began = time.monotonic_ns()
    try:
        child = await group.start_host("a")
        answer = await child.call("ready", within_s=START_WITHIN_S, timeout_s=START_WITHIN_S + 5)
        status = await group.status("a")
        if keys:
            await child.call("flood", keys=keys, timeout_s=WRITE_WITHIN_S)
        await asyncio.sleep(SETTLE_S)
    finally:
        await group.stop()
    return (answer["at_ns"] - began) / 1e9, int(status["revision"])
