"""`examples/shards.py` keeps every shard owned through an outage, a pause and a deploy."""

import asyncio
import runpy
from pathlib import Path

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.coordination.name_registry import Registry
from tests.core.coordination.test_discovery import freeze, outage
from tests.hosts.runs.hosts import pause

EXAMPLE = runpy.run_path(str(Path(__file__).parents[3] / "examples" / "shards.py"))
SHARDS = EXAMPLE["SHARDS"]


async def scenario(count):
    working, last_tokens, programs, paused = set(), dict.fromkeys(SHARDS, 0), {}, set()

    async def start(host):
        async def work(shard, token):
            assert token > last_tokens[shard]
            assert {owner for owned, owner in working if owned == shard} <= paused
            last_tokens[shard] = token
            working.add((shard, host.id))
            try:
                await asyncio.Event().wait()
            finally:
                working.discard((shard, host.id))

        await host.ready(60)
        processes = cluster.loop.processes
        programs[host.id] = asyncio.ensure_future(EXAMPLE["serve"](host, host.id, work))
        processes.give(programs[host.id], processes.of(host))

    async def end_program(host_id):
        programs[host_id].cancel()
        with pytest.raises(asyncio.CancelledError):
            await programs.pop(host_id)

    async def check_after(seconds):
        await pause(seconds)
        assert not any(program.done() for program in programs.values())
        names = [f"indexers/{host_id}" for host_id in programs.keys() - paused]
        expected = {(shard, EXAMPLE["owner_of"](shard, names)[-1]) for shard in SHARDS}
        assert {pair for pair in working if pair[1] not in paused} == expected

    async with VirtualCluster.local(count) as cluster:
        host_ids = list(cluster.hosts)
        for host in cluster.hosts.values():
            await start(host)
        await check_after(1)

        majority = host_ids[count // 2 :]
        down = asyncio.ensure_future(outage(cluster, majority, 15))
        await pause(1)
        for host_id in majority:
            await end_program(host_id)
            working -= {(shard, host_id) for shard in SHARDS}  # a kill runs no `finally` block
        for host in await down:
            await start(host)
        await check_after(13)  # the locks of the killed processes must expire

        paused.add("b")
        frozen = asyncio.ensure_future(freeze(cluster, "b", 15))
        await check_after(13)
        await frozen
        await pause(0.1)
        paused.clear()
        await check_after(3)

        for host_id in host_ids:
            await end_program(host_id)
            await cluster.stop_host(host_id)
            await check_after(1)
            await start(await cluster.restart(host_id))
            await check_after(1)
        for host_id in host_ids:
            await end_program(host_id)


@pytest.mark.parametrize("count", [3, 5])
def test_every_shard_has_one_owner(count, usage_log):
    run(scenario(count))
    assert usage_log() == []


def test_registering_only_once_is_caught(monkeypatch):
    async def register_once(registry, name, value, holder):
        await registry.register(
            name, value, on_conflict="replace", lease=await registry._leases.session()
        )

    monkeypatch.setattr(Registry, "keep_registered", register_once)
    with pytest.raises(AssertionError):
        run(scenario(3))
