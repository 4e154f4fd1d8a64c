"""Runs three hosts on an imitated Mac, and prints every sync as JSON."""

import asyncio
import json
import os
from contextlib import asynccontextmanager
from pathlib import Path

from tests.live import other_systems

other_systems.imitate_macos()

import quorate  # noqa: E402
from quorate.core.wire.port_allocator import free_addresses  # noqa: E402

WAIT_S = 120
RETRY = quorate.Retry(100, delay_max=1)
PEERS = dict(zip("abc", free_addresses(3), strict=True))


class Counter(quorate.Agent):
    async def add(self) -> int:
        count = await self.state.get("count", default=0) + 1
        await self.state.put("count", count)
        return count

    @quorate.durable
    async def double(self, number: int) -> int:
        return await quorate.step("double", lambda: 2 * number)


@asynccontextmanager
async def three_hosts():
    hosts = [quorate.Host(one, data=one, peers=PEERS, timeout_s=WAIT_S) for one in PEERS]
    try:
        for host in hosts:
            await host.start()
            host.agents.register(Counter)
        await asyncio.gather(*(host.agents.ready(WAIT_S) for host in hosts))
        yield hosts
    finally:
        await asyncio.gather(*(host.stop() for host in hosts))


async def main():
    result = {}
    async with three_hosts() as (a, b, c):
        before = len(other_systems.syncs)
        await a.kv.put("key", 1, retry=RETRY)
        result["during a write"] = other_systems.syncs[before:]
        await a.store("notes").put("note", "tea", consistency="eventual")
        assert await b.agents.get(Counter, "counter").options(retry=RETRY).add() == 1
        assert await c.agents.get(Counter, "counter").double(21) == 42
        try:
            await quorate.Host("a", data="a").start()
        except quorate.WrongDataFolder as error:
            result["second host"] = str(error)
    async with three_hosts() as (a, b, c):
        assert await b.kv.get("key") == 1
        assert await a.store("notes").get("note") == "tea"
        assert await a.agents.get(Counter, "counter").options(retry=RETRY).add() == 2
        await a.snapshot()
        result["backup bytes"] = (await a.backup("cluster.backup")).size_bytes
    assert not os.access("/proc/self", os.R_OK)
    print(json.dumps({**result, "syncs": other_systems.syncs, "folder": str(Path.cwd())}))


asyncio.run(main())
