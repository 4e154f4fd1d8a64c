"""Compares the rates of strong writes with that of `kv.put`, on three hosts in one process."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial

from quorate.bench.paired_ratios import alternate, ratio
from quorate.hosts.node.host import Host
from quorate.hosts.testing.cluster import Cluster

WRITERS = (1, 64, 1024)
ROUNDS = 31
BURST_S = 0.4


async def _rate(put: Callable[[str, bytes], Awaitable[object]], writers: int, prefix: str) -> float:
    """Return the writes per second of `writers` tasks, each of which has its own key."""

    async def write(key: str) -> int:
        count = 0
        while not count or time.perf_counter() < began + BURST_S:
            await put(key, count.to_bytes(100))
            count += 1
        return count

    began = time.perf_counter()
    counts = await asyncio.gather(*(write(f"{prefix}/{number}") for number in range(writers)))
    return sum(counts) / (time.perf_counter() - began)


async def _rate_in_lock(host: Host, writers: int) -> float:
    async with host.lock("lock"):
        return await _rate(host.kv.put, writers, "lock")


async def _main() -> None:
    async with Cluster.local(3, timeout_s=30) as cluster:
        host = await cluster.leader()
        for writers in WRITERS:
            sides = {
                "kv.put": partial(_rate, host.kv.put, writers, "plain"),
                "default store write": partial(_rate, host.store("store").put, writers, "store"),
                "kv.put inside a lock": partial(_rate_in_lock, host, writers),
                "kv.put with a TTL": partial(_rate, partial(host.kv.put, ttl=3600), writers, "ttl"),
            }
            rates = await alternate(sides, ROUNDS)
            plain = rates.pop("kv.put")
            for name, measured in rates.items():
                figure = "{value:.2f} ({low:.2f} to {high:.2f})".format(**ratio(measured, plain))
                print(f"{writers:4} callers, {name}: {figure}")


if __name__ == "__main__":
    asyncio.run(_main())
