"""Measures the duration, size and memory use of a backup.

    python -m quorate.bench.tools.backup 300    # megabytes

Three hosts in this process store random values of 5,000 bytes in the Raft group and in a store. The
benchmark takes a backup, verifies it, and restores three data folders. Memory is the growth of the
process's `RssAnon`, sampled 100 times per second.
"""

import argparse
import asyncio
import os
import sys
import tempfile
import threading
import time
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

from quorate.bench.workers import usage
from quorate.core.system.clock import fresh_random
from quorate.hosts.node.backup.info import size_text
from quorate.hosts.node.backup.restore import restore
from quorate.hosts.testing.cluster import Cluster

VALUE_BYTES = 5_000
WRITERS = 50
CHECK_S = 0.01


def memory_bytes() -> int:
    """Return this process's anonymous memory."""
    return int(usage.memory_mb(os.getpid())["anonymous"] * usage.MB)


@contextmanager
def measured(what: str) -> Generator[None]:
    """Print the block's duration and its peak memory growth."""
    before = most = memory_bytes()
    ended = threading.Event()

    def sample() -> None:
        nonlocal most
        while not ended.wait(CHECK_S):
            most = max(most, memory_bytes())

    watch = threading.Thread(target=sample)
    watch.start()
    began = time.perf_counter()
    try:
        yield
    finally:
        took_s = time.perf_counter() - began
        ended.set()
        watch.join()
    sys.stdout.write(f"{what:<28}{took_s:8.1f} s{size_text(most - before):>12} more memory\n")


async def fill(cluster: Cluster, megabytes: int) -> None:
    """Write half of the data to the Raft group and half to a store."""
    host = await cluster.leader()
    store, rng = host.store("bench", consistency="eventual"), fresh_random()
    pairs = megabytes * 1_000_000 // VALUE_BYTES // 2

    async def write(writer: int) -> None:
        for number in range(writer, pairs, WRITERS):
            await host.kv.put(f"bench/{number}", rng.randbytes(VALUE_BYTES), timeout=60)
            await store.put(f"{number}", rng.randbytes(VALUE_BYTES), timeout=60)

    await asyncio.gather(*(write(writer) for writer in range(WRITERS)))


async def run(megabytes: int, folder: Path) -> None:
    """Measure a backup, its verification and a restore."""
    file = folder / "all.backup"
    async with Cluster.local(3, folder=folder / "old", tune_interpreter=True) as cluster:
        await fill(cluster, megabytes)
        with measured("backup"):
            info = await cluster.hosts["a"].backup(file)
    with measured("check"):
        restore(file, check=True)
    with measured("folders of three hosts"):
        restore(file, [folder / "new" / name for name in "abc"])
    sys.stdout.write(f"{info.text()}\n")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("megabytes", type=int, nargs="?", default=100)
    with tempfile.TemporaryDirectory(prefix="quorate-backup-") as temporary:
        asyncio.run(run(parser.parse_args().megabytes, Path(temporary)))
