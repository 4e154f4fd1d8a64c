"""Code that is shared by the tests of this folder."""

from collections import Counter
from random import Random

import pytest

import quorate
from quorate.core.machine import commands, limits
from quorate.hosts.runs import retention, rows
from tests.hosts.runs.hosts import pause

ROUND_S = 5


def parts_of(id_, count):
    spaces = retention.PARTS
    return [[commands.put(f"{id_}*{n}", b"", ns=spaces[n % len(spaces)])] for n in range(count)]


def owners(host):
    """Return the first part of each key that belongs to a run."""
    spaces = (rows.RUNS, *retention.PARTS)
    return {
        row.key.partition("*")[0]
        for ns in spaces
        for row in host.runtime.group.machine.kv_rows("", ns)
    }


SIZE_BYTES = 1_050_000
CALLS = Counter()
UNDONE = []


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(limits, "UPLOAD_KEPT_MS", 40_000)
    monkeypatch.setattr(limits, "RELEASED_KEPT_MS", 2000)
    CALLS.clear()
    UNDONE.clear()


def blob(seed, size_bytes=SIZE_BYTES):
    return Random(seed).randbytes(size_bytes)


async def uploads_left(cluster, wait_s=10):
    """Return how many large values each host has, once the released ones were collected."""
    await pause(wait_s)
    return {
        host.runtime.group.machine.statistics()["large_values"] for host in cluster.hosts.values()
    }


class Echo(quorate.Agent):
    @quorate.durable
    async def echo(self, value, steps=1):
        for number in range(steps):
            value = await quorate.step(f"step {number}", lambda value=value: value)
        return value

    @quorate.durable
    async def wait(self):
        return await quorate.receive("go")
