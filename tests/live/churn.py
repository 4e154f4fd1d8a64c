"""Checks that the disk use of three real hosts follows their live data while every feature churns.

    python -m tests.live.churn --minutes 20 --plot churn.svg

The leader is killed once while it rewrites a file. The exit code is 0 if enough data was written,
every acknowledged write is there, each data folder is at most twice its live data plus 1 GiB, and a
backup is at most its live data plus the history's limit.

    python -m tests.live.churn --operations 1000000

This checks memory instead. Clients come and go, and churn one host in this process with small
values. The exit code is 0 if the resident heap grew by at most 5% in the last quarter of the run.
"""

import argparse
import asyncio
import gc
import os
import random
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from itertools import count
from pathlib import Path
from unittest.mock import patch

import uvloop

import quorate
from quorate.bench.plots import style
from quorate.core.errors import QuorateError, Unavailable
from quorate.core.storage.lmdb_open import REWRITE_PREFIX
from tests import churn
from tests.live.processes import answer
from tests.live.three_hosts import IDS, ThreeHosts

MIB, GIB = 1 << 20, 1 << 30
HISTORY_BYTES_MAX = 256 * MIB
AIM_BYTES_PER_S, BYTES_PER_S_MIN = 6e9 / 1200, 5e9 / 1200
VALUE = random.Random(0).randbytes(500_000)
WRITERS = 4
HOT_KEYS = 25
"""Each writer overwrites this many keys with half of its writes."""
BATCH_KEYS = 100
"""With the other half it creates this many keys, and then deletes them all."""
CHURN_EVERY_S = 2.0
SAMPLE_S = 2.0
SETTLE_S = 150.0
"""Idle time at the end, in which retention passes and files are rewritten."""
KILLS_MAX = 5
AGENTS = ("--agents", "tests.churn:Tenant", "--agents", "quorate.ai:Chat")
CLIENTS = 10
CLIENT_OPERATIONS = 65
"""The calls that one client makes in `visit`."""
HEAP_SAMPLES = 20
HEAP_GROWTH_MAX_RATIO = 1.05


def folder_bytes(folder: Path) -> int:
    total = 0
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def memory_bytes(pid: int) -> int:
    """Return the resident memory without mapped files, which the kernel can reclaim."""
    with suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("RssAnon:"):
                return int(line.split()[1]) * 1024
    return 0


class Soak:
    def __init__(self, hosts: ThreeHosts, folder: Path, client: quorate.Client, seconds: float):
        self.hosts, self.folder, self.client, self.seconds = hosts, folder, client, seconds
        self.began = time.monotonic()
        self.written_bytes = 0
        self.versions = Counter[str]()
        """The acknowledged writes of each key that exists."""
        self.last_write: dict[str, str] = {}
        self.rounds, self.failures = Counter[str](), Counter[str]()
        self.samples: dict[str, list[tuple[float, int, int]]] = {host: [] for host in IDS}
        self.killed: tuple[str, float] | None = None

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self.began

    async def write(self, writer: int) -> None:
        for number in count():
            await asyncio.sleep(self.written_bytes / AIM_BYTES_PER_S - self.elapsed_s)
            if self.elapsed_s >= self.seconds:
                return
            batch, name = f"bulk/batch/{writer}/", f"{writer}-{number}"
            key = f"bulk/hot/{writer}/{number // 2 % HOT_KEYS}" if number % 2 else batch + name
            await self.client.kv.put(key, [name, VALUE], request_id=name, retry=20)
            self.written_bytes += len(VALUE)
            self.versions[key] += 1
            self.last_write[key] = name
            if (number + 1) % (2 * BATCH_KEYS) == 0:
                await self.client.kv.delete_prefix(batch, retry=20)
                for key in [key for key in self.versions if key.startswith(batch)]:
                    del self.versions[key]

    async def use(self, feature) -> None:
        for number in count():
            if self.elapsed_s >= self.seconds:
                return
            try:
                async with asyncio.timeout(120):
                    await feature(self.client, f"thing-{number}")
                self.rounds[feature.__name__] += 1
            except (QuorateError, TimeoutError) as error:
                self.failures[feature.__name__] += 1
                print(f"{self.elapsed_s:.0f} s: {feature.__name__}: {error!r}", flush=True)
            await asyncio.sleep(CHURN_EVERY_S)

    async def sample(self) -> None:
        while True:
            for host_id, samples in self.samples.items():
                host = self.hosts.hosts.get(host_id)
                memory = memory_bytes(host.process.pid) if host else 0
                samples.append((self.elapsed_s, folder_bytes(self.folder / host_id), memory))
            await asyncio.sleep(SAMPLE_S)

    def is_rewriting(self, host_id: str) -> bool:
        return any((self.folder / host_id).glob(f"*/{REWRITE_PREFIX}*"))

    def kill_leader_in_rewrite(self) -> None:
        """Wait for the leader's rewrite. The copy that remains proves that the kill hit it."""
        leader, until = self.hosts.leader(), time.monotonic() + 30
        while not self.is_rewriting(leader):
            if time.monotonic() > until:
                return
            time.sleep(0.002)
        with self.hosts.killed(leader):
            if self.is_rewriting(leader):
                self.killed = leader, self.elapsed_s

    async def kill(self) -> None:
        await asyncio.sleep(self.seconds / 2)
        for _ in range(KILLS_MAX):
            leader = await asyncio.to_thread(self.hosts.leader)
            async with quorate.connect(self.hosts.hosts[leader].admin) as operator:
                killing = asyncio.create_task(asyncio.to_thread(self.kill_leader_in_rewrite))
                await asyncio.sleep(1)
                compacting = asyncio.create_task(operator.request("disk.compact", timeout=30))
                await killing
                compacting.cancel()
                with suppress(Unavailable, asyncio.CancelledError):
                    await compacting
            if self.killed:
                return

    async def lost_writes(self, admin: str) -> int:
        """Count the keys whose version or value differs from the acknowledged writes."""
        stored = {}
        async with quorate.connect(admin, **ThreeHosts.options) as client:
            async for record in client.kv.range("bulk/", limit=10):
                stored[record.key] = record.version, record.value[0], record.value[1] == VALUE
        wanted = {key: (n, self.last_write[key], True) for key, n in self.versions.items()}
        return sum(stored.get(key) != wanted.get(key) for key in stored.keys() | wanted.keys())

    async def verdicts(self) -> dict[str, bool]:
        least_bytes = BYTES_PER_S_MIN * self.seconds
        written = f"{self.written_bytes / 1e9:.2f} GB written, at least {least_bytes / 1e9:.2f}"
        verdicts = {
            written: self.written_bytes >= least_bytes,
            f"a host was killed in a rewrite: {self.killed}": self.killed is not None,
        }
        for name in (feature.__name__ for feature in churn.FEATURES):
            done, failed = self.rounds[name], self.failures[name]
            verdicts[f"{name}: {done} rounds, {failed} failed"] = done > 0 and failed <= KILLS_MAX
        live = {}
        for host_id, host in sorted(self.hosts.hosts.items()):
            lost = await self.lost_writes(host.admin)
            verdicts[f"{host_id}: {lost} of {len(self.versions)} keys differ"] = not lost
            usage = await asyncio.to_thread(answer, "disk", "usage", "--admin", host.admin)
            live[host_id], size = usage["live_bytes"], folder_bytes(self.folder / host_id)
            text = f"{host_id}: {size / MIB:.0f} MiB on disk, {live[host_id] / MIB:.0f} MiB live"
            verdicts[text] = size <= 2 * live[host_id] + GIB
        backup = self.folder / "backup"
        await asyncio.to_thread(
            answer, "backup", str(backup), "--admin", self.hosts.hosts["a"].admin
        )
        size = backup.stat().st_size
        verdicts[f"the backup has {size / MIB:.0f} MiB"] = size <= live["a"] + HISTORY_BYTES_MAX
        return verdicts

    def draw(self, _: object):
        figure, (disk, memory) = style.figure(2, 1, 5.5, sharex=True)
        for axes, column, title in ((disk, 1, "Data folder"), (memory, 2, "Resident heap memory")):
            for number, (host_id, samples) in enumerate(self.samples.items()):
                pen = style.pen(number)
                points = [row[0] / 60 for row in samples], [row[column] / MIB for row in samples]
                axes.plot(*points, color=pen.colour, ls=pen.dashes, label=f"host {host_id}")
            if self.killed:
                label = f"kill -9 of {self.killed[0]}"
                axes.axvline(self.killed[1] / 60, color=style.INK, lw=0.8, label=label)
            axes.axvspan(self.seconds / 60, self.elapsed_s / 60, color=style.GRID, label="idle")
            axes.set(title=title, ylabel="MiB", ylim=(0, None), xlim=(0, self.elapsed_s / 60))
        disk.set_title(f"Data folder, while {self.written_bytes / 1e9:.1f} GB are written")
        memory.set_xlabel("minutes")
        figure.legend(*disk.get_legend_handles_labels(), loc="outside lower center", ncols=5)
        return figure


async def soak(hosts: ThreeHosts, folder: Path, seconds: float, plot: Path | None) -> bool:
    async with quorate.connect(hosts.address, **hosts.options) as client:
        await client.runs.set_retention(churn.RETENTION_S)
        run = Soak(hosts, folder, client, seconds)
        sampling = asyncio.create_task(run.sample())
        try:
            await asyncio.gather(
                *map(run.write, range(WRITERS)), *map(run.use, churn.FEATURES), run.kill()
            )
            await asyncio.sleep(SETTLE_S)
        finally:
            sampling.cancel()
            if plot:
                svg = style.as_svg(style.drawn(run.draw, {}), "churn")
                await asyncio.to_thread(plot.write_text, svg)
        verdicts = await run.verdicts()
    for text, holds in verdicts.items():
        print("ok    " if holds else "FAILED", text)
    return all(verdicts.values())


async def use_residents(client: quorate.Client, name: str) -> None:
    """Pass data that expires through a queue, a topic, an agent and a lock that all stay."""
    queue = client.queue("resident", ttl=5)
    await queue.put(name)
    job = await anext(queue.take(ttl=60))
    await job.done()
    for level in ("eventual", "strong"):
        await client.topic("resident", ttl=5).publish(name, 1, consistency=level)
    agent = client.agents.get(churn.Tenant, "resident")
    await agent.write(1, "eventual")
    run = await client.runs.start(agent.report())
    await run.send("go", 1)
    await run
    async with client.lock("resident", ttl=60):
        await client.kv.put(name, 1, ttl=5)


async def visit(address: str, name: str) -> None:
    features = [feature for feature in churn.FEATURES if feature is not churn.chats]
    async with quorate.connect(address, timeout=60) as client:
        await asyncio.gather(*(feature(client, name) for feature in (*features, use_residents)))


async def heap_levels_off(operations: int) -> bool:
    batches = -(-operations // (HEAP_SAMPLES * CLIENTS * CLIENT_OPERATIONS))
    sizes: list[int] = []
    visits = 0
    # The clients share the host's event loop, which a busy machine can stall for seconds.
    patient = {"timeout_s": 60, "agent_lease_s": 30}
    async with quorate.Cluster.local(1, admin="127.0.0.1:0", **patient) as cluster:
        host = cluster.hosts["a"]
        await churn.prepare(host)
        await host.runs.set_retention(churn.RETENTION_S)
        print("operations  resident MB  Python's blocks")
        for sample in range(HEAP_SAMPLES + 1):
            for _ in range(batches if sample else 1):
                names = [f"thing-{visits + number:07}" for number in range(CLIENTS)]
                await asyncio.gather(*(visit(host.admin_address, name) for name in names))
                visits += CLIENTS
            gc.collect()
            sizes.append(memory_bytes(os.getpid()))
            row = visits * CLIENT_OPERATIONS, sizes[-1] / 1e6, sys.getallocatedblocks()
            print("{:10,} {:12.1f} {:16,}".format(*row), flush=True)
    quarter = HEAP_SAMPLES // 4
    return max(sizes[-quarter:]) <= HEAP_GROWTH_MAX_RATIO * max(sizes[:-quarter])


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.live.churn", description=__doc__)
    parser.add_argument("--minutes", type=float, default=20.0, help="how long to write (20)")
    parser.add_argument("--plot", type=Path, metavar="FILE.svg", help="plot disk and memory")
    parser.add_argument("--operations", type=int, help="check memory over this many operations")
    options = parser.parse_args()
    if options.operations:
        with patch.object(churn, "LARGE", bytes(100)):
            return int(not uvloop.run(heap_levels_off(options.operations)))
    with tempfile.TemporaryDirectory() as name, ThreeHosts(Path(name), *AGENTS) as hosts:
        return int(not asyncio.run(soak(hosts, Path(name), options.minutes * 60, options.plot)))


if __name__ == "__main__":
    sys.exit(main())
