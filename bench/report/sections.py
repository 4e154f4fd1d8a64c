"""Turns the results of each benchmark into a section of the report. No I/O."""

import math
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from quorate.bench.report import adapter_tables, tradeoffs
from quorate.bench.report.blocks import Block, Column, Heading, Lines, Row, Table
from quorate.bench.report.columns import (
    ERRORS,
    LATENCY_MS,
    RATE,
    SPREAD,
    figure,
    label,
    number,
    whole,
)
from quorate.bench.report.headline import (
    clients_blocks,
    operations_blocks,
    realistic_blocks,
    scaling_tables,
)
from quorate.bench.report.lookup import (
    OURS,
    Results,
    find,
)

Systems = dict[str, Any]
"""The description of each system in a run, by name."""
Blocks = Iterator[Block]


def sections(found: Results, systems: Systems) -> list[Block]:
    """Return the sections for the benchmarks that were run.

    Args:
        found: The results of the run, by benchmark name.
        systems: The description of each system, by name.
    """

    def section(question: str, title: str, blocks: Callable[[Any], Iterable[Block]]) -> list[Block]:
        if not (result := found.get(question)):
            return []
        skipped = [Lines([f"skipped: {result['missing']}"])] if "missing" in result else []
        return [Heading(title), *(skipped or blocks(result))]

    failover = found.get("agents_failover", {})
    return [
        *section("headline", "Main operations", operations_blocks),
        *section("client_calls", "Calls from another process", clients_blocks),
        *section("realistic", "Long loads, slow disks and real values", realistic_blocks),
        *section("scaling", "Cost per operation by number of simulated hosts", scaling_tables),
        *section("writes", "Writes of 100 bytes", lambda rows: _loads(rows, systems)),
        Lines([_failover(found["failover"])] if "failover" in found else []),
        *section("tradeoffs", "What each level costs", tradeoffs.blocks),
        *section("overload", "Overload", overload_blocks),
        *section("langgraph", "LangGraph", adapter_tables.langgraph_blocks),
        *section("celery", "Celery", adapter_tables.celery_blocks),
        Lines([*map(_kill, failover.get("kills", ())), *map(_drain, failover.get("drains", ()))]),
    ]


def _grouped(rows: list[Row], *fields: str) -> list[list[Row]]:
    """Group the rows by the values of `fields`, in order of first appearance."""
    groups: dict[tuple[Any, ...], list[Row]] = {}
    for row in rows:
        groups.setdefault(tuple(row[field] for field in fields), []).append(row)
    return list(groups.values())


def _versus_peer(rows: list[Row], *same: str) -> list[Column]:
    """Return the columns that divide quorate's figures by a peer's, in rows with `same` fields."""

    def ratio(row: Row, field: str) -> str:
        ours = find(rows, system=OURS, **{key: row[key] for key in same})
        if not ours or ours is row or not row[field]:
            return ""
        value = ours[field] / row[field]
        return number(value, 2) if value < 10 or math.isnan(value) else f"{value:.0f}"

    return [
        ("quorate/peer rate", lambda row: ratio(row, "ops_per_s")),
        ("quorate/peer p50", lambda row: ratio(row, "p50_us")),
    ]


def _marked_system(systems: Systems) -> Column:
    """Return a column that names the system, and its weaker guarantee if it has one."""

    def cell(row: Row) -> str:
        system = systems.get(row["system"], {})
        synced = system.get("synced", True)
        mark = system.get("marks", {}).get(row["op"], "") if synced else "unsynced"
        return row["system"] + (f" ({mark})" if mark else "")

    return "system", cell


def _loads(rows: list[Row], systems: Systems) -> Blocks:
    yield Table.of(
        (row for group in _grouped(rows, "in_flight", "where") for row in group),
        label("load", "{in_flight:>5} in flight, {where}"),
        _marked_system(systems),
        RATE,
        SPREAD,
        *LATENCY_MS,
        *_versus_peer(rows, "in_flight", "where"),
        ERRORS,
    )


def _failover(row: Row) -> str:
    ms = row["ms"]
    return (
        f"Failover after kill -9, {row['kills']} times: "
        f"p50 {ms['median']:.0f} ms, p99 {ms['p99']:.0f} ms, worst {ms['max']:.0f} ms"
    )


def overload_blocks(overload: Row) -> Blocks:
    """Format the result of the `overload` benchmark.

    Args:
        overload: The result.

    Yields:
        The table, or the reason why the benchmark was skipped.
    """
    yield Table.of(
        overload["rows"],
        label("Load", "{operation}, {factor:g} times"),
        whole("Capacity/s", "capacity_per_s"),
        whole("Offered/s", "offered_per_s"),
        whole("Goodput (% of capacity)", "goodput_percent"),
        figure("p99 (ms)", "p99_us", 1000),
        ("Failures", lambda row: number(sum(row["failures"].values()))),
        whole("Overloaded (% of failures)", "overloaded_percent"),
    )


def _kill(row: Row) -> str:
    back = row["back_ms"]
    return (
        f"{row['system']}: kill -9 of a host, {row['kills']} times, "
        f"{row['agents']:,} agents in all: "
        f"each answers again after p50 {back['median'] / 1000:.2f} s, "
        f"p99 {back['p99'] / 1000:.2f} s, worst {back['max'] / 1000:.2f} s; "
        f"{row['missing']} did not, {row['lost']} lost updates, "
        f"{row['failures']:,} calls failed meanwhile"
    )


def _drain(row: Row) -> str:
    seconds = row["seconds"]
    return (
        f"{row['system']}: {row['drains']} drains, {row['agents']:,} agents in all: "
        f"{seconds['median']:.2f} s each, worst {seconds['max']:.2f} s; {row['failures']} calls "
        f"failed, {row['lost']} lost updates, {row['stayed']} agents stayed"
    )
