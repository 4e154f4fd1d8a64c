"""The table of levels on the page about partitions says what happens: each cell is tried.

To bring the table up to date: `QUORATE_WRITE_PAGE=1 pytest
tests/consistency/store/test_documented_levels.py`.
"""

import os
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

from quorate import Entry, Host, QuorateError, StoreReceipt, bounded
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.consistency.store.conftest import cut, everywhere, heal, until
from tests.scenarios import FAST, run_scenario

PAGE = Path(__file__).parents[3] / "docs/reference/network-partitions.md"
BEGIN, END = (
    "<!-- CUT: begin (made by tests/consistency/store/test_documented_levels.py) -->\n",
    "<!-- CUT: end -->",
)
POLICIES = ("continue", "degraded", "pause")
QUICK_S = 3.0
UPDATE_LEVELS = ("strong", "session", "eventual", "crdt")
READ_LEVELS = ("latest", "linearizable", "session", "bounded", "local")


async def outcome(work: Awaitable[Any]) -> str:
    """One cell: what a call came to."""
    try:
        answer = await work
    except QuorateError as error:
        assert error.outcome == "not_applied", "refused, definitely"
        return f"`{type(error).__name__}`"
    if isinstance(answer, StoreReceipt):
        assert answer.durable
        return "works" if answer.achieved == answer.asked else f"falls back to `{answer.achieved}`"
    assert isinstance(answer, Entry)
    return "local value, marked `degraded`" if answer.degraded else "answers"


def update(host: Host, level: Any, policy: Any) -> Awaitable[StoreReceipt]:
    store = host.store("table", on_partition=policy, consistency="eventual")
    if level == "crdt":
        return store.pn_counter("count").increment(timeout=QUICK_S)
    return store.put(f"k-{level}", policy, consistency=level, timeout=QUICK_S)


def read(host: Host, level: Any, policy: Any) -> Awaitable[Entry]:
    store = host.store("table", on_partition=policy, consistency="eventual")
    if level == "session":
        return store.get_entry("k", session=host.session(), timeout=QUICK_S)
    wanted: Any = bounded(versions=0) if level == "bounded" else level
    hopeless = level == "bounded" and host.runtime.stores.cut_off()
    return store.get_entry("k", level=wanted, timeout=0.3 if hopeless else QUICK_S)


async def table(lone: Host, rest: list[Host]) -> str:
    updates = [["Update", "With a majority"]]
    reads = [["Read", "With a majority"]]
    updates[0] += [f"Cut off, `{policy}`" for policy in POLICIES]
    reads[0] += [f"Cut off, `{policy}`" for policy in POLICIES]
    for level in UPDATE_LEVELS:
        updates.append([f"`{level}`", await outcome(update(lone, level, "continue"))])
    for level in READ_LEVELS:
        shown = "bounded(ms=, versions=)" if level == "bounded" else level
        reads.append([f"`{shown}`", await outcome(read(lone, level, "continue"))])
    cut(lone, rest)
    await until(lone, lone.runtime.stores.cut_off)
    for row, level in zip(updates[1:], UPDATE_LEVELS, strict=True):
        row += [await outcome(update(lone, level, policy)) for policy in POLICIES]
    for row, level in zip(reads[1:], READ_LEVELS, strict=True):
        row += [await outcome(read(lone, level, policy)) for policy in POLICIES]
    heal(lone, rest)
    return lines(updates) + "\n" + lines(reads)


def lines(rows: list[list[str]]) -> str:
    rows = [rows[0], ["---"] * len(rows[0]), *rows[1:]]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def test_the_manual_describes_each_level() -> None:
    made: list[str] = []

    async def scenario() -> None:
        async with VirtualCluster.local(3, **FAST) as cluster:
            lone, *rest = cluster.hosts.values()
            await lone.store("table", consistency="eventual").put("k", 1, wait_for=3)
            made.append(await table(lone, rest))
            for level in ("session", "eventual"):
                await everywhere(cluster.hosts.values(), "table", f"k-{level}", "degraded")
            await everywhere(cluster.hosts.values(), "table", "k-strong", "degraded")
            await everywhere(cluster.hosts.values(), "table", "count", 3)

    run_scenario(scenario())
    text = PAGE.read_text()
    head, _, tail = text.partition(BEGIN)
    assert tail, f"the page has no line {BEGIN!r}"
    old, _, tail = tail.partition(END)
    if os.environ.get("QUORATE_WRITE_PAGE"):
        PAGE.write_text(head + BEGIN + made[0] + END + tail)
    else:
        assert old == made[0], f"the page's table is not what happens:\n{made[0]}"
