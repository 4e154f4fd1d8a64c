"""Profiles the leader and one follower under a load of strong writes or reads.

python -m quorate.bench.tools.profile put 1024 leader
"""

from __future__ import annotations

import argparse
import asyncio
from typing import Any

from quorate.bench.plan import FULL
from quorate.bench.systems.base import Work
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.bench.tools.profiler import report, running, sample


async def profile(work: Work) -> str:
    """Run the load with py-spy on the leader and a follower; returns Markdown."""
    group, seconds = QuorateGroup(), work.seconds - 1
    async with running(group):
        if work.op == "get":
            await group.load(Work("put", 256, "leader", 2.0, 0.0))
        leader = await group.leader()
        follower = next(host for host in group.hosts if host != leader)
        pids = {"leader": group.pids()[leader], "follower": group.pids()[follower]}
        done, recordings = await sample(group.load(work), pids, seconds)
    title = f"{work.name}: {done.ops_per_s:,.0f}/s, p50 {done.latency.percentile(50) / 1e6:.2f} ms"
    return report(title, recordings, done.ops_per_s * seconds)


def main() -> None:
    parser = argparse.ArgumentParser("python -m quorate.bench.tools.profile")
    parser.add_argument("op", choices=["put", "get"])
    parser.add_argument("in_flight", type=int)
    parser.add_argument("where", choices=["leader", "elsewhere", "spread"])
    parser.add_argument("--seconds", type=float, default=12.0)
    options: Any = parser.parse_args()
    work = Work(options.op, options.in_flight, options.where, options.seconds + 1, FULL.warmup_s)
    print(asyncio.run(profile(work)))


if __name__ == "__main__":
    main()
