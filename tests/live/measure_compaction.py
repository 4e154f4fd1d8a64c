"""Measures one compaction under write load: `python -m tests.live.measure_compaction`."""

import asyncio
import os
import tempfile
import time

from quorate import Host
from quorate.hosts.node.disk_space import compaction

WRITERS, VALUE_BYTES = 16, 200_000


async def put_latencies(host, work):
    """Return the result of `work`, and the latencies of the puts that ran beside it."""
    task, latencies = asyncio.ensure_future(work), []

    async def write(key):
        while not task.done():
            began = time.perf_counter()
            await host.kv.put(key, bytes(100))
            latencies.append(time.perf_counter() - began)

    await asyncio.gather(*(write(f"load/{n}") for n in range(WRITERS)))
    return task.result(), sorted(latencies)


async def main(folder):
    compaction.CHECK_EVERY_S = 3600
    async with Host.open(folder, timeout_s=120) as host:
        for batch in range(150):
            prefix = "junk" if batch % 2 else "live"
            value = os.urandom(VALUE_BYTES)
            await asyncio.gather(*(host.kv.put(f"{prefix}/{batch}/{n}", value) for n in range(20)))
        await host.kv.delete_prefix("junk/")
        for _ in range(110):  # until the history and the log have dropped the large values
            await asyncio.gather(*(host.kv.put("tick", n) for n in range(1000)))
        for name, work in (
            ("before", lambda: asyncio.sleep(5)),
            ("usage", lambda: host.runtime.disk.measure(120)),
            ("compaction", lambda: host.runtime.compactor.compact(120)),
        ):
            began = time.perf_counter()
            result, puts = await put_latencies(host, work())
            print(
                f"{name}: {time.perf_counter() - began:.2f} s, {len(puts)} puts, p99 "
                f"{1000 * puts[len(puts) * 99 // 100]:.1f} ms, max {1000 * puts[-1]:.0f} ms",
                result or "",
            )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(main(temporary))
