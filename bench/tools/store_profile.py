"""Profiles one host while its stores are under load.

    python -m quorate.bench.tools.store_profile put eventual 1024

py-spy samples one of three equally loaded hosts. Costs are per operation called on that host, and
include its work for the operations of the other two.
"""

from __future__ import annotations

import argparse
import asyncio
from typing import Any

from quorate.bench.cases.headline import KEYS, VALUE_BYTES
from quorate.bench.systems.quorate_stores import StoreGroup
from quorate.bench.tools.profiler import report, running, sample, window


async def profile(op: str, level: str, in_flight: int, seconds: float) -> str:
    """Run the load with py-spy on host a; returns Markdown."""
    group = StoreGroup()
    async with running(group):
        await group.open(KEYS, VALUE_BYTES)
        work = {"op": op, "level": level, "in_flight": in_flight, **window(seconds)}
        load = group.load_levels(work, group.hosts)
        done, recordings = await sample(load, {"a": group.pids()["a"]}, seconds)
        behind_s = 0.0 if op == "get" else await group.even()
    title = (
        f"{op} {level}, {in_flight} in flight: {done.ops_per_s:,.0f}/s over three hosts, "
        f"p50 {done.latency.percentile(50) / 1e6:.2f} ms, behind {behind_s:.2f} s"
    )
    return report(title, recordings, done.ops_per_s * seconds / len(group.hosts))


def main() -> None:
    parser = argparse.ArgumentParser("python -m quorate.bench.tools.store_profile")
    parser.add_argument("op", choices=["put", "get"])
    parser.add_argument(
        "level", choices=["default", "local", "session", "eventual", "contended", "crdt", "strong"]
    )
    parser.add_argument("in_flight", type=int, help="0: reads in bursts")
    parser.add_argument("--seconds", type=float, default=8.0)
    options: Any = parser.parse_args()
    print(asyncio.run(profile(options.op, options.level, options.in_flight, options.seconds)))


if __name__ == "__main__":
    main()
