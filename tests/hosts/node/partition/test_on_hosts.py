"""Network partitions on whole hosts: each side identifies itself, and the heal reports what
diverged.
"""

import asyncio
from typing import Any

import pytest

from quorate import Host
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.api.partition_view import PartitionEvent
from quorate.hosts.node.partition.stores import PartitionStores
from tests.async_tests import run_test
from tests.hosts.node.host.support import cut, heal
from tests.scenarios import FAST


async def whole(hosts: list[Host]) -> dict[str, tuple[int, int]]:
    """Once all hosts are connected, return the numbers of each host's last event and last report.

    A host that waited long for the others to start has already reported a partition and a heal.
    """
    for host in hosts:
        host.partition.look()
        if host.partition.state != "whole":
            async for _ in host.partition.events(after=0):
                if host.partition.state == "whole":
                    break
        for report in host.partition.reports():
            await host.partition.wait_report(report["number"])
    return {
        host.id: (
            max((event.number for event in host.partition.recent()), default=0),
            max((report["number"] for report in host.partition.reports()), default=0),
        )
        for host in hosts
    }


async def event_of(host: Host, kind: str, after: int) -> PartitionEvent:
    """The first event of this kind after the given one."""
    async for event in host.partition.events(after=after):
        if event.kind == kind:
            return event
    raise AssertionError("the host stopped")


def by_key(report: dict[str, Any]) -> dict[str, dict[str, Any]]:
    return {row["key"]: row for row in report["diverged"]}


async def test_both_sides_report_a_partition_and_its_heal() -> None:
    async with VirtualCluster.local(3, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        carts = {host.id: host.store("carts", consistency="eventual") for host in (a, b, c)}
        lists = {
            host.id: host.store("lists", resolver="siblings", consistency="eventual")
            for host in (a, b, c)
        }
        for key in ("ann", "bob"):
            await carts["a"].put(key, 0, wait_for=3)
        baseline = await whole([a, b, c])
        cut(c, [a, b])
        minority, majority = await asyncio.gather(
            *(event_of(host, "partitioned", baseline[host.id][0]) for host in (c, a))
        )
        assert (minority.status.state, minority.status.reaches_quorum) == ("isolated", False)
        assert (majority.peers, majority.status.state) == (("c",), "majority_side")
        await carts["a"].put("ann", "from a")
        await carts["c"].put("ann", "from c")
        await carts["c"].put("bob", "c alone")
        await lists["a"].put("todo", 1)
        await lists["c"].put("todo", 2)
        await carts["b"].pn_counter("likes").increment(1)
        await carts["c"].pn_counter("likes").increment(1)
        heal(c, [a, b])
        reports = await asyncio.gather(
            *(h.partition.wait_report(baseline[h.id][1] + 1) for h in (a, c))
        )
        for report in reports:
            assert report["outcome"] == "complete"
            diverged = by_key(report)
            assert sorted(diverged) == ["ann", "likes", "todo"]
            values = {diverged["ann"]["winner"]["value"]}
            values |= {loser["value"] for loser in diverged["ann"]["losers"]}
            assert values == {"from a", "from c"}
            assert diverged["todo"]["resolver"] == "siblings"
            assert diverged["likes"]["resolver"] == "crdt pn_counter"
        assert await carts["a"].get("ann") == await carts["c"].get("ann")
        assert await carts["a"].pn_counter("likes").value() == 2
        assert reports[0]["peers"] == ["c"]
        assert set(reports[1]["peers"]) <= {"a", "b"}, "one may be back before the other"


@pytest.mark.parametrize("last", ["a", "c"])
async def test_a_conflict_that_another_host_resolved_is_reported_with_its_winner(last: str) -> None:
    """b reaches c long before a does, and the digests that it compares with a bring the result."""
    async with VirtualCluster.local(3, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        carts = {host.id: host.store("carts", consistency="eventual") for host in (a, b, c)}
        await carts["a"].put("ann", 0, wait_for=3)
        baseline = await whole([a, b, c])
        cut(c, [a, b])
        await asyncio.gather(*(event_of(h, "partitioned", baseline[h.id][0]) for h in (a, c)))
        first = "c" if last == "a" else "a"
        await carts[first].put("ann", f"from {first}")
        await carts[last].put("ann", f"from {last}")
        loser, changed = (a if last == "c" else c), asyncio.Event()
        carts[loser.id].on_change(lambda *_: changed.set())
        heal(c, [b])
        await changed.wait()
        assert await carts[loser.id].get("ann") == f"from {last}"
        assert [met async for met in carts[loser.id].conflicts(follow=False)] == []
        heal(c, [a])
        await whole([a, b, c])
        found = [by_key(one) for one in loser.partition.reports()]
        ann = next(keys["ann"] for keys in found if "ann" in keys)
        assert (ann["resolver"], ann["reason"]) == ("lww", "overwritten")
        assert ann["winner"]["value"] == f"from {last}"
        assert [lost["value"] for lost in ann["losers"]] == [f"from {first}"]


def test_a_host_that_reports_only_what_met_on_it_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PartitionStores, "on_overwritten", lambda self, conflict: None)
    with pytest.raises(AssertionError):
        run_test(test_a_conflict_that_another_host_resolved_is_reported_with_its_winner, last="c")
