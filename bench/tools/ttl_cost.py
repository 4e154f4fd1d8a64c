"""Measures how much longer a put with a TTL takes than one without, on three hosts in this process.

The two kinds of put take turns, so that a change in the machine's load affects both. The ratio is
the median over the pairs.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from statistics import median

from quorate.core.group.kv import KV
from quorate.hosts.testing.cluster import Cluster

WRITERS = (1, 64)
TTL_S = 3600


async def seconds_for(kv: KV, puts: int, writers: int, ttl: float | None) -> float:
    """Return how long `writers` tasks need to write `puts` keys."""

    async def write(first: int) -> None:
        for number in range(first, puts, writers):
            await kv.put(f"{ttl}/{number}", number, ttl=ttl)

    began = time.perf_counter()
    await asyncio.gather(*map(write, range(writers)))
    return time.perf_counter() - began


async def measure(pairs: int, puts: int) -> dict[int, float]:
    """Return the ratio for each number of concurrent writers. Each writer makes `puts` puts."""
    ratios: dict[int, float] = {}
    async with Cluster.local(3, timeout_s=30) as cluster:
        kv = (await cluster.leader()).kv
        for writers in WRITERS:
            ratios[writers] = median(
                [
                    await seconds_for(kv, puts * writers, writers, TTL_S)
                    / await seconds_for(kv, puts * writers, writers, None)
                    for _ in range(pairs)
                ]
            )
    return ratios


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pairs", type=int, default=15, help="pairs of measurements (15)")
    parser.add_argument("--puts", type=int, default=20, help="puts of each writer in each (20)")
    args = parser.parse_args()
    if min(args.pairs, args.puts) < 1:
        parser.error("--pairs and --puts must be at least 1")
    for writers, ratio in asyncio.run(measure(args.pairs, args.puts)).items():
        print(f"{writers:3} writers: a put with a TTL takes {ratio:.2f} times as long")


if __name__ == "__main__":
    main()
