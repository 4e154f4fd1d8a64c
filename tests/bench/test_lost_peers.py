"""A peer that does not start, or fails, is named with its reason, and the run goes on."""

import asyncio
import random
from pathlib import Path
from typing import Any

import pytest

from quorate.bench.cases.context import Context
from quorate.bench.plan import QUICK
from quorate.bench.systems.base import Missing, System
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.bench.systems.redis import Redis
from quorate.chaos.process.errors import ChildFailed

pytestmark = pytest.mark.processes


class NoSuch(Redis):
    """A Redis that is given an option it does not know."""

    name = "no-such"

    async def _start_host(self, host: str) -> None:
        command = ["sh", "-c", "echo 'Bad directive: no-such'; exit 1"]
        await self._start_server(host, command)


class Ours(QuorateGroup):
    async def start(self, folder: Path) -> None:
        raise ChildFailed("ours")


def context(folder: Path, *systems: type[System]) -> Context:
    return Context(QUICK, list(systems), [], folder, lambda _: None, random.Random(1))


def ask(run: Context, kind: type[System]) -> list[str]:
    """The systems that were reached."""
    reached: list[str] = []

    async def scenario() -> None:
        async with run.unless_lost(kind), run.running(kind) as system:
            reached.append(system.name)

    asyncio.run(scenario())
    return reached


def test_a_peer_that_does_not_start_is_reported_with_its_output(tmp_path: Path) -> None:
    run = context(tmp_path, QuorateGroup, NoSuch)
    assert ask(run, NoSuch) == []
    assert "Bad directive: no-such" in run.lost["no-such"]
    assert run.systems == [QuorateGroup]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.runner(run=asyncio.run)
async def test_a_peer_that_fails_later_is_named_and_asked_the_next_question(tmp_path: Path) -> None:
    run = context(tmp_path, QuorateGroup, NoSuch)
    async with run.unless_lost(NoSuch):
        raise ChildFailed("too slow")
    assert run.lost == {"no-such": "too slow"}
    assert run.systems == [QuorateGroup, NoSuch]


def test_a_failed_start_of_quorate_is_not_skipped(tmp_path: Path) -> None:
    with pytest.raises(ChildFailed, match="ours"):
        ask(context(tmp_path, Ours), Ours)


def test_redis_is_driven_as_it_says_where_it_is_installed(tmp_path: Path) -> None:
    try:
        Redis.check()
    except Missing as missing:
        pytest.skip(str(missing))

    async def scenario() -> dict[str, Any]:
        system = Redis()
        try:
            await system.start(tmp_path)
            return await system.info("a", "persistence")
        finally:
            await system.stop()

    said = asyncio.run(scenario())
    assert said["aof_enabled"] == "1"
    assert said["rdb_bgsave_in_progress"] == "0"
