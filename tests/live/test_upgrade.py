"""A cluster of the released commit is upgraded under load, one host at a time.

Nothing acknowledged is lost, and no more calls fail than while the same hosts are restarted one by
one without an upgrade, which is measured in the same run. While hosts of both versions are in one
cluster, they show the same of everything.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from quorate import Host, NotCommitted, traced
from quorate.chaos.demo.failover import FailoverScenario
from quorate.chaos.process.environment import child_environment
from quorate.chaos.process.errors import ChildFailed
from quorate.core.wire.port_allocator import free_addresses
from tests.hosts.tracing.witness import HEADERS
from tests.live.released_worker import RATE, WRITERS
from tests.live.releases import run_python, source_tree
from tests.released import contents
from tests.released.support import ARCHIVES, unpack
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

RELEASED = "78b4aa7"
ROUNDS = 3
LOAD_S = 2.0
"""With load and no change, before each round."""


@pytest.fixture
def released() -> Path:
    tree = source_tree(RELEASED)
    imported = run_python(tree, "-c", "import quorate.hosts.host as h; print(h.__file__)").stdout
    assert Path(imported.strip()).resolve() == tree / "hosts" / "host.py"
    return tree


class Released(FailoverScenario):
    module = "tests.live.released_worker"

    async def _prepare(self, cluster) -> None:
        """Skip the commands that the released worker does not have."""


async def round_of_restarts(arena: FailoverScenario) -> int:
    """Restart all hosts, one after the other; how many calls failed."""
    await asyncio.sleep(LOAD_S)
    ledger = arena.ledger
    before = ledger.refused_count + ledger.unknown_count
    for host in arena.hosts:
        with suppress(ChildFailed):  # a worker exits instead of answering
            await arena.lab.order(host, "stop")
        await arena.wait_for(lambda host=host: host in arena.lab.down, 120, f"{host} to stop")
        await arena.start(host)
        await arena.wait_for(partial(arena.caught_up, host), 120, f"{host} to catch up")
    await arena.wait_for(lambda: arena.leader is not None, 20, "a leader")
    return ledger.refused_count + ledger.unknown_count - before


@pytest.mark.skipif(
    os.environ.get("QUORATE_SOAK") != "1", reason="a minute long: make soak runs it"
)
@pytest.mark.runner(run=asyncio.run)
async def test_an_upgrade_loses_nothing_and_fails_no_more_calls_than_a_restart(
    released: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORATE_RELEASED", str(released))
    async with Released(tmp_path / "data") as arena:
        await arena.wait_for_leader()
        loading = asyncio.ensure_future(arena.start_load(WRITERS, RATE / WRITERS))
        restarts = [await round_of_restarts(arena) for _ in range(ROUNDS)]
        await loading
        arena.lab.module = FailoverScenario.module
        upgrade = await round_of_restarts(arena)
        after = [await round_of_restarts(arena) for _ in range(ROUNDS)]
        verdicts = await arena.verify()
        print(
            f"{arena.ledger.acked_count} acknowledged; failed calls: restarts {restarts}, "
            f"upgrade {upgrade}, restarts after it {after}; {verdicts}"
        )
        assert all(verdict.held for verdict in verdicts), verdicts
        assert upgrade <= max(restarts + after)


def test_hosts_of_both_versions_show_the_same(released: Path, tmp_path: Path) -> None:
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
            async with Host("a", **keywords["a"]) as host:
                await host.ready(120)
                host.agents.register(contents.Cart)
                with pytest.raises(NotCommitted, match="start or upgrade b, c"):
                    await host.kv.put("k", 1, request_id="an older host would stop at it")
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
    """An event, a reminder and a call with what the release does not know."""
    with traced(HEADERS):
        log = host.store("carts").events("order:7")
        assert (await log.append({"cents": 1}, **contents.EVERYWHERE)).event.traceparent
        await host.agents.ready(60)
        for place in "ab":
            await host.agents.move("cart:0", place, retry=20, timeout=60)
            await host.agents.get("cart:0").options(timeout=60).add(place, 1)


def without_feeds(shown: contents.Row) -> contents.Row:
    """What all hosts show; conflicts are those that each has met."""
    return {key: row for key, row in shown.items() if " conflict " not in key}
