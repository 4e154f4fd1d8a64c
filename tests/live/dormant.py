"""Measures a crash, a graceful stop and a restart of a real host that has many dormant agents.

    python -m tests.live.dormant 0 34000

Each argument is a number of dormant agents for each of three hosts, which also have 100 busy ones.
"""

import asyncio
import signal
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import quorate
from tests.live.three_hosts import IDS, ThreeHosts

BUSY = 100
STARTS_AT_ONCE = 200
SHARE = 0.8
"""A host has its share once it serves this part of a third of the busy agents."""


class Cart(quorate.Agent):
    kind = "Cart"
    idle_after_s = 3

    async def on_start(self) -> None:
        await self.state.put("items", ["tea"])

    async def where(self) -> str:
        assert await self.state.get("items") == ["tea"]
        return self.host_id


async def seconds_until(condition):
    began = time.monotonic()
    while not await condition():  # noqa: ASYNC110
        await asyncio.sleep(0.5)
    return time.monotonic() - began


async def measure(hosts, dormant):
    async with quorate.connect(hosts.address, **hosts.options) as client:
        agents, served, failures = client.agents, Counter(), []
        names = [(f"busy:{n}:{host}", host) for n in range(BUSY) for host in IDS]
        waiting = iter([(f"cart:{n:06}:{h}", h) for n in range(dormant) for h in IDS] + names)

        async def start():
            for name, host in waiting:
                await agents.start("Cart", name, hints={"host": host}, retry=20)

        async def call_busy_agents():
            while True:
                calls = (agents.get(name).where() for name, _ in names)
                answers = await asyncio.gather(*calls, return_exceptions=True)
                failures.extend(answer for answer in answers if answer not in IDS)
                served.clear()
                served.update(answer for answer in answers if answer in IDS)
                await asyncio.sleep(1)

        async def has_share():
            return served[victim] >= SHARE * BUSY

        async def is_placed():
            rows = (await client.request("hosts.list"))["hosts"]
            return sum(row["agents"] for row in rows) == len(IDS) * (dormant + BUSY)

        await asyncio.gather(*(start() for _ in range(STARTS_AT_ONCE)))
        calling = asyncio.create_task(call_busy_agents())
        await asyncio.sleep(10)
        leader = await asyncio.to_thread(hosts.leader)
        victim = next(host for host in IDS if host != leader)
        began = time.monotonic()
        await asyncio.to_thread(hosts.hosts.pop(victim).stop, signal.SIGTERM)
        stop_s = time.monotonic() - began
        await asyncio.to_thread(hosts._start, victim)
        share_s, placed_s = await asyncio.gather(*map(seconds_until, (has_share, is_placed)))
        failed_calls = len(failures)

        # The other follower still has the agents that it began with.
        leader = await asyncio.to_thread(hosts.leader)
        crashed = next(host for host in IDS if host not in (leader, victim))
        name = f"cart:{dormant - 1:06}:{crashed}" if dormant else f"busy:0:{crashed}"
        await agents.start("Cart", f"probe:{crashed}", hints={"host": crashed})
        if (await agents.whereis(name)).host != crashed:
            name = f"probe:{crashed}"
        began = time.monotonic()
        await asyncio.to_thread(hosts.hosts.pop(crashed).stop, signal.SIGKILL)
        await agents.get(name).options(retry=20).where()
        call_s = time.monotonic() - began
        calling.cancel()
    print(
        f"{dormant} dormant: first call after a kill {call_s:.1f} s; graceful stop {stop_s:.1f} s "
        f"with {failed_calls} failed calls; after the restart, its share of the busy agents in "
        f"{share_s:.0f} s, and all agents placed in {placed_s:.0f} s",
        flush=True,
    )


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        with (
            tempfile.TemporaryDirectory() as folder,
            ThreeHosts(Path(folder), "--agents", "tests.live.dormant:Cart") as cluster,
        ):
            asyncio.run(asyncio.wait_for(measure(cluster, int(argument)), 3000))
