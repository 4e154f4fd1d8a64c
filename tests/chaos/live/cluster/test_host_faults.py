"""Faults inside an in-process host take effect, are counted, and heal."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from quorate.chaos.live.cluster import host_faults
from quorate.core.errors import QuorateError, StorageFailed, UsageError
from quorate.hosts.node.host import Host

FAST = {"heartbeat_s": 0.05, "election_min_s": 0.25, "election_max_s": 0.5}


def run_with_host(
    scenario: Callable[[Host], Awaitable[None]], folder: Path, *, prepared: bool = True
) -> None:
    async def run() -> None:
        host = Host("a", data=folder, **FAST)
        if prepared:
            host_faults.prepare(host)
        async with asyncio.timeout(300), host:
            await host.ready(300)
            await host.kv.put("k", 1)
            await scenario(host)

    asyncio.run(run())


pytestmark = [pytest.mark.processes, pytest.mark.runner(run=run_with_host, forward=["tmp_path"])]


async def test_a_full_disk_refuses_and_has_room_again(host: Host, /, tmp_path: Path) -> None:
    await host_faults.inject_fault(host, {"which": "disk-full"})
    with pytest.raises(QuorateError):
        await host.kv.put("k", 2, timeout=1.0)
    assert (await host_faults.inject_fault(host, {"which": "heal"}))["commits_hurt"] >= 1
    await host.ready(300)
    await host.kv.put("k", 3, timeout=10.0)
    assert await host.kv.get("k") == 3


async def test_an_fsync_that_fails_takes_the_host_out_of_service(
    host: Host, /, tmp_path: Path
) -> None:
    await host_faults.inject_fault(host, {"which": "fsync-fails"})
    with pytest.raises(QuorateError):
        await host.kv.put("k", 2, timeout=5.0)
    assert isinstance(await host.wait_stopped(), StorageFailed)


async def test_a_slow_disk_is_slow(host: Host, /, tmp_path: Path) -> None:
    await host_faults.inject_fault(host, {"which": "fsync-slow", "delay_ms": 150})
    began = time.monotonic()
    await host.kv.put("k", 2)
    assert time.monotonic() - began >= 0.14
    assert (await host_faults.inject_fault(host, {"which": "counters"}))["commits_hurt"] >= 1
    await host_faults.inject_fault(host, {"which": "heal"})


async def test_the_wall_clock_jumps_and_the_other_one_does_not(
    host: Host, /, tmp_path: Path
) -> None:
    clock = host.runtime.clock
    before = clock.monotonic()
    await host_faults.inject_fault(host, {"which": "clock-jump", "by_s": -3600.0})
    assert clock.wall() < time.time() - 3500 and clock.monotonic() - before < 100
    assert (await host_faults.inject_fault(host, {"which": "counters"}))["ahead_s"] == -3600.0
    await host_faults.inject_fault(host, {"which": "heal"})
    assert abs(clock.wall() - time.time()) < 5


async def test_a_compaction_shortens_the_log(host: Host, /, tmp_path: Path) -> None:
    for number in range(60):
        await host.kv.put("k", number)
    base = host.runtime.raft.journal.base_index
    answer = await host_faults.inject_fault(host, {"which": "compaction", "keep_entries": 4})
    assert answer["done"] == 1 and answer["index"] >= 60
    async with asyncio.timeout(300):
        while host.runtime.raft.journal.base_index <= base:
            await host.kv.put("k", -1)
    counters = await host_faults.inject_fault(host, {"which": "counters"})
    assert counters["base"] > base and counters["role"] == "leader"
    assert counters["members"] == [["a", "voter"]] and counters["heard"] == {}


@pytest.mark.runner(run=run_with_host, forward=["tmp_path"], prepared=False)
async def test_an_unknown_fault_and_an_unprepared_host_are_refused(
    host: Host, /, tmp_path: Path
) -> None:
    with pytest.raises(UsageError, match=r"unknown fault .* choose one of"):
        await host_faults.inject_fault(host, {"which": "earthquake"})
    with pytest.raises(UsageError, match="not prepared"):
        await host_faults.inject_fault(host, {"which": "disk-full"})
