"""A timeout inside quorate never cancels its caller."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run


async def fail_a_task_group():
    async def fail():
        raise ValueError

    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())


async def wait_for_computation(host):
    cache, never = host.cache("pages"), asyncio.Event()
    other = asyncio.create_task(cache.get_or_compute("key", never.wait))
    await asyncio.sleep(0.1)  # tidy-ok: virtual time
    try:
        await cache.get_or_compute("key", never.wait, timeout=1)
    finally:
        other.cancel()


async def wait_for_lock(host):
    async with host.lock("ledger"), host.lock("ledger", timeout=1):
        pass


async def wait_at_barrier(host):
    await host.barrier("start", 2).wait(timeout=1)


@pytest.mark.parametrize("wait", [wait_for_computation, wait_for_lock, wait_at_barrier])
def test_a_call_times_out_after_a_failed_task_group(wait):
    async def main():
        async with VirtualCluster.local(1) as cluster:
            await fail_a_task_group()
            with pytest.raises(quorate.Timeout):
                await wait(cluster.hosts["a"])

    run(main())
