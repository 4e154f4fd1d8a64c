"""Hosts of this release and of the previous one show the same data of the first release."""

import asyncio
import json
import sys
from pathlib import Path

import pytest

from quorate import Host, traced
from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses
from tests.hosts.tracing.witness import HEADERS
from tests.live.releases import PREVIOUS, source_tree
from tests.released import contents
from tests.released.support import ARCHIVES, unpack
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes


def test_hosts_of_both_versions_show_the_same(tmp_path: Path) -> None:
    released = source_tree(PREVIOUS)
    unpack(ARCHIVES[0], tmp_path)
    peers = dict(zip("abc", free_addresses(3), strict=True))
    # On a busy machine, these hosts cannot renew a lease of the default length.
    keywords = {h: {"data": str(tmp_path / h), "peers": peers, "agent_lease_s": 30} for h in peers}
    mates = json.dumps({h: keywords[h] for h in "bc"})

    async def scenario() -> None:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, str(ROOT / "tests" / "released" / "mates.py"), mates),
            cwd=released,
            env=child_environment(released),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=1 << 24,
        )
        assert process.stdin is not None and process.stdout is not None
        try:
            assert await process.stdout.readline() == b"ready\n"
            async with Host("a", **keywords["a"]) as host:
                await host.ready(120)
                host.agents.register(contents.Cart)
                news = host.topic("news").watch(group="readers")
                await host.topic("news").publish("n", 1, consistency="strong", timeout=60)
                await host.topic("news").publish("n", 2, timeout=60)
                assert [(await anext(news)).value for _ in range(2)] == [1, 2]
                for _ in range(2):
                    await contents.write_late(host, host)
                    await write_traced(host)
                    process.stdin.write(b"go on\n")
                    theirs = json.loads(await process.stdout.readline())
                    ours = without_feeds(await contents.read(host))
                    assert [without_feeds(shown) for shown in theirs.values()] == [ours, ours]
        finally:
            process.stdin.close()
            await process.wait()

    asyncio.run(asyncio.wait_for(scenario(), 600))


async def write_traced(host: Host) -> None:
    """Write an event and make calls with a trace context."""
    with traced(HEADERS):
        log = host.store("carts", consistency="eventual").events("order:7")
        assert (await log.append({"cents": 1}, **contents.EVERYWHERE)).event.traceparent
        await host.agents.ready(60)
        for place in "ab":
            await host.agents.move("cart:0", place, retry=20, timeout=60)
            await host.agents.get("cart:0").options(timeout=60).add(place, 1)


def without_feeds(shown: contents.Row) -> contents.Row:
    """What all hosts show; conflicts are those that each has met."""
    return {key: row for key, row in shown.items() if " conflict " not in key}
