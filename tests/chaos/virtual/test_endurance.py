"""Short-lived objects leave nothing on disk. `chaos.selftest.endurance` runs this for an hour."""

import asyncio
from collections import Counter
from typing import Any, cast

import pytest

from quorate.chaos.selftest.endurance import (
    FAST,
    QUIET_S,
    Sample,
    Visitor,
    come_and_go,
    growth,
)
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.disk import VirtualFolder
from quorate.core.coordination.claims import Claim
from quorate.hosts.node.host import Host

HISTORIES = {"log", "events"}
"""Of a fixed length, which is not reached here."""


def left(host: Host) -> Counter[str]:
    """Records by table, of all stores on the disk."""
    found: Counter[str] = Counter()
    for image in cast(VirtualFolder, host.runtime.folder).images():
        found.update({name: len(table) for name, table in image.tables.items()})
    return Counter({name: count for name, count in found.items() if name not in HISTORIES})


def more_after_rounds() -> Counter[str]:
    """What three rounds leave behind that was not there after the first one."""
    cluster = VirtualCluster(1, dict(FAST), seed=0)

    async def scenario() -> Counter[str]:
        await cluster.start()
        (host,) = cluster.hosts.values()
        host.agents.register(Visitor)
        await host.agents.ready(10)
        await come_and_go(host, 0, 4)
        await asyncio.sleep(QUIET_S)
        before = left(host)
        for number in range(1, 4):
            await come_and_go(host, number, 4)
        await asyncio.sleep(QUIET_S)
        after = left(host)
        await cluster.stop()
        return after - before

    try:
        return cluster.loop.run_until_complete(scenario())
    finally:
        cluster.loop.close()


def test_nothing_is_left_of_what_came_and_went() -> None:
    assert more_after_rounds() == Counter()


def test_locks_that_are_not_given_up_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def keep(self: Any) -> None:
        """Injected bug: it expires only with its lease, after an hour."""

    monkeypatch.setattr(Claim, "_give_up", keep)
    assert more_after_rounds()["leases"] == 3


def test_growth_is_that_from_the_second_quarter_to_the_last() -> None:
    samples = [Sample(at, 100 + at, 50, 10 * (1 + at // 6)) for at in range(8)]
    assert growth(samples) == {"blocks": 213 / 205, "records": 1.0, "disk_bytes": 2.0}
