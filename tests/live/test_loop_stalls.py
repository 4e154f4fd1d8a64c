"""A method blocks a real host's event loop for longer than its lease. The heartbeat thread keeps
the host's agents in place, with their in-memory state.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from pathlib import Path

import pytest

import quorate
from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses

pytestmark = pytest.mark.processes

STANDS_S = 2.5
"""A host that is silent for 1.5 s loses its agents."""
MAX_WAIT_S = 120.0
SECRET = "a-shared-secret-for-tests"


class Sleeper(quorate.Agent):
    kind = "live.Sleeper"

    def __init__(self) -> None:
        self.slept = 0

    async def sleep(self, seconds: float) -> list[object]:
        time.sleep(seconds)  # noqa: ASYNC251 - it blocks: that is the story
        self.slept += 1
        return [self.slept, self.host_id, self.epoch]


def host(host_id: str, folder: Path, peers: dict[str, str]) -> quorate.Host:
    return quorate.Host(
        host_id, data=folder / host_id, peers=peers, listen=peers[host_id], secret=SECRET
    )


async def blocked(folder: Path, peers: dict[str, str]) -> None:
    b, c = host("b", folder, peers), host("c", folder, peers)
    await asyncio.gather(b.start(), c.start())
    try:
        for one in (b, c):
            one.agents.register(Sleeper)
        while "a" not in b.agents.classes().get("live.Sleeper", {}):  # noqa: ASYNC110 - a process
            await asyncio.sleep(0.05)
        sleeper = await b.agents.start(Sleeper, "s", hints={"host": "a"}, timeout=MAX_WAIT_S)
        sleeper = sleeper.options(timeout=MAX_WAIT_S)
        first = await sleeper.sleep(0.0)
        assert first[1] == "a"
        assert await sleeper.sleep(STANDS_S) == [2, *first[1:]]
        assert await sleeper.sleep(0.0) == [3, *first[1:]]
    finally:
        await asyncio.gather(b.kill(), c.kill())


@pytest.mark.runner(run=asyncio.run)
async def test_a_blocking_method_costs_its_neighbours_time_and_nothing_else(tmp_path: Path) -> None:
    peers = dict(zip("abc", free_addresses(3), strict=True))
    words = [sys.executable, __file__, str(tmp_path), json.dumps(peers)]
    child = await asyncio.create_subprocess_exec(*words, env=child_environment())
    try:
        await asyncio.wait_for(blocked(tmp_path, peers), MAX_WAIT_S)
    finally:
        child.kill()
        await child.wait()


async def be_blocked(folder: Path, peers: dict[str, str]) -> None:
    async with host("a", folder, peers) as a:
        a.agents.register(Sleeper)
        await asyncio.sleep(MAX_WAIT_S)


if __name__ == "__main__":
    asyncio.run(be_blocked(Path(sys.argv[1]), json.loads(sys.argv[2])))
