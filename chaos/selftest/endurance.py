"""Checks that a cluster's memory and disk use stay flat while keys, locks and agents churn.

    python -m quorate.chaos.selftest.endurance --minutes 60

Each round deletes everything that it creates, so only leaks in the hosts can grow. Memory is
counted in Python's allocated blocks, and disk use in records and bytes, over all hosts. Bounded
histories and caches are shortened so that they fill early. The exit code is 0 if nothing grew by
more than 10% from the second quarter of the run to the last.
"""

import argparse
import asyncio
import gc
import sys
from collections.abc import Callable, Generator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, NamedTuple, cast
from unittest.mock import patch

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.disk import VirtualFolder
from quorate.core.raft.config import RaftConfig
from quorate.hosts.api.agent import Agent
from quorate.hosts.node.host import Host

ROUND_S = 10.0
SAMPLES = 16
"""The number of measurements, evenly spaced."""
QUIET_S = 20.0
"""Idle time before each measurement, for garbage collection and disk writes to finish."""
GROWTH_MAX_RATIO = 1.1
KEPT = 500
"""The length of each history and cache."""
FAST = {"heartbeat_s": 0.05, "election_min_s": 0.25, "election_max_s": 0.5}


class Visitor(Agent):
    """A short-lived agent that makes an ordinary write and a strong write."""

    consistency = "eventual"

    async def stay(self, number: int) -> int:
        await self.state.put("seen", number)
        await self.state.put("counted", number, consistency="strong")
        return number


class Sample(NamedTuple):
    """One measurement, summed over all hosts."""

    minute: float
    blocks: int
    records: int
    disk_bytes: int


@contextmanager
def short_histories() -> Generator[None]:
    """Lower the limits of all bounded histories and caches."""

    def within(config: RaftConfig, log_map_bytes_max: int) -> RaftConfig:
        return replace(config, trailing_entries=KEPT, compact_slack_entries=KEPT // 4)

    with (
        patch.object(RaftConfig, "within", within),
        patch("quorate.core.machine.watch_history.EVENTS_RING_EVENTS", KEPT),
        patch("quorate.core.machine.watch_history.EVENTS_LUMP_REVISIONS", KEPT),
        patch("quorate.hosts.api.agents.PROXIES_KEPT", KEPT // 10),
        patch("quorate.hosts.agents.directory.directory.ENDED_RECORDS_MAX", KEPT // 10),
        patch("quorate.hosts.agents.ownership.ownership.REASONS_KEPT", KEPT // 10),
        patch("quorate.consistency.replica.key_states.POINTS_MAX", KEPT // 10),
    ):
        yield


async def come_and_go(host: Host, number: int, size: int) -> None:
    """Create and delete `size` keys of each kind, and half as many agents, on one host."""
    keys = [f"{host.id}/{number}/{at}" for at in range(size)]
    names = [f"visitor:{key}" for key in keys[::2]]
    store, kv = host.store("visitors", consistency="eventual"), host.kv
    await asyncio.gather(*(put(key, "x" * 100) for put in (store.put, kv.put) for key in keys))
    tags = store.or_set(f"tags {host.id} {number}")
    await tags.add("new")
    started = [await host.agents.start(Visitor, name=name) for name in names]
    await asyncio.gather(*(one.stay(number) for one in started))
    async with host.lock(f"lock {host.id} {number}", ttl=3600):
        await asyncio.gather(*(kv.delete(key) for key in keys))
    waiting = asyncio.ensure_future(host.lock(f"lock {number}", ttl=3600).__aenter__())
    await asyncio.sleep(0)
    waiting.cancel()
    await asyncio.gather(waiting, return_exceptions=True)
    await tags.reset()
    await asyncio.gather(*(store.delete(key) for key in keys))
    await asyncio.gather(*(host.agents.stop(name) for name in names))


def take_sample(minute: float, hosts: list[Host]) -> Sample:
    """Measure the current memory and disk use."""
    gc.collect()
    blocks, records, size_bytes = sys.getallocatedblocks(), 0, 0
    for host in hosts:
        for image in cast(VirtualFolder, host.runtime.folder).images():
            for table in image.tables.values():
                records += len(table)
                size_bytes += sum(len(key) + len(value) for key, value in table.items())
    return Sample(minute, blocks, records, size_bytes)


def endure(
    minutes: float, *, hosts: int = 3, size: int = 4, tell: Callable[[Sample], Any] = lambda _: None
) -> list[Sample]:
    """Run the churn for `minutes` of virtual time, and return the measurements."""
    samples: list[Sample] = []
    with short_histories():
        cluster = VirtualCluster(hosts, dict(FAST), seed=0)
        loop = cluster.loop

        async def scenario() -> None:
            await cluster.start()
            all_hosts = list(cluster.hosts.values())
            for host in all_hosts:
                host.agents.register(Visitor)
                host.runtime.group.machine._events._keep_revisions = KEPT  # pyright: ignore[reportPrivateUsage]
            for host in all_hosts:
                await host.agents.ready(10)
            began, number = loop.time(), 0
            for at in range(1, SAMPLES + 1):
                until = began + at * minutes * 60 / SAMPLES
                while loop.time() < until - QUIET_S:
                    await asyncio.gather(*(come_and_go(h, number, size) for h in all_hosts))
                    number += 1
                    await asyncio.sleep(ROUND_S)
                await asyncio.sleep(max(0.0, until - loop.time()))
                samples.append(take_sample((loop.time() - began) / 60, all_hosts))
                tell(samples[-1])
            await cluster.stop()

        loop.run_until_complete(scenario())
        loop.close()
    return samples


def growth(samples: list[Sample]) -> dict[str, float]:
    """Return the ratio of each measure in the last quarter to its value in the second."""
    part = len(samples) // 4
    early, late = samples[part : 2 * part], samples[-part:]
    return {
        name: sum(getattr(one, name) for one in late) / sum(getattr(one, name) for one in early)
        for name in ("blocks", "records", "disk_bytes")
    }


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = argparse.ArgumentParser("python -m quorate.chaos.selftest.endurance")
    parser.add_argument("--minutes", type=float, default=60.0, help="virtual minutes to run (60)")
    parser.add_argument("--hosts", type=int, default=3)
    parser.add_argument("--size", type=int, default=4, help="keys per host in each round")
    options = parser.parse_args(arguments)
    print("minute    blocks   records     bytes on disks")

    def tell(sample: Sample) -> None:
        print("{:6.1f} {:9,} {:9,} {:18,}".format(*sample), flush=True)

    found = growth(endure(options.minutes, hosts=options.hosts, size=options.size, tell=tell))
    for name, ratio in found.items():
        print(f"{name}: {ratio:.3f} times its level in the second quarter")
    return int(max(found.values()) > GROWTH_MAX_RATIO)


if __name__ == "__main__":
    sys.exit(main())
