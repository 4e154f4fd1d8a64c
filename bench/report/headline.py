"""The tables of the benchmarks `headline`, `client_calls`, `realistic` and `scaling`. No I/O."""

import math
from collections.abc import Iterator, Sequence
from statistics import geometric_mean

from quorate.bench.report.blocks import Block, Prose, Row, Table
from quorate.bench.report.columns import label, number, small, whole
from quorate.bench.report.figures import cells
from quorate.bench.report.lookup import OURS, matching, metric

PEER_NAMES = {"etcd": "etcd", "redis": "Redis", "redis-waitaof": "Redis with `WAITAOF`"}
ROLES = {"leader": "leader", "follower": "a follower", "total": "all hosts"}


def rate(row: Row) -> str:
    """Format the throughput of a load, with its errors if it had any."""
    if not row:
        return "-"
    errors = f" ({number(row['errors'])} errors)" if row["errors"] else ""
    return f"{number(row['ops_per_s'])}/s{errors}"


def latency(row: Row) -> str:
    """Format the median latency of a load."""
    return f"{small(row['p50_us'] / 1000)} ms" if row else "-"


def _latency_or_rate(row: Row) -> str:
    return latency(row) if row["in_flight"] == 1 else rate(row)


def long_loads_table(result: Row) -> Table:
    """Return the long loads of `realistic`, with the two disks side by side."""
    rows: dict[str, list[str]] = {}
    for row in result["loads"]:
        rows.setdefault(row["case"], []).extend((rate(row["spread"]), latency(row["leader"])))
    heads = ("Operation", "Throughput", "Latency", "Throughput, slow disk", "Latency, slow disk")
    return Table(heads, [[case, *figures, "-", "-"][:5] for case, figures in rows.items()])


def realistic_blocks(result: Row) -> Iterator[Block]:
    """Yield the long loads, and the comparison with DBOS."""
    yield long_loads_table(result)
    rows = [
        (row["case"], *map(_latency_or_rate, (row[OURS], row["dbos"])), *cells(row["ratio"]))
        for row in result["dbos"]
    ]
    yield Table(("Work on the slow disk", "quorate", "DBOS", "Ratio", "Quartiles"), rows)


def operations_blocks(rows: list[Row]) -> Iterator[Block]:
    """Yield the loads of `headline`, quorate's first."""

    def name(row: Row) -> str:
        system = row["system"]
        return row["case"] if system == OURS else f"{PEER_NAMES.get(system, system)}: {row['case']}"

    yield Table.of(
        sorted(rows, key=lambda row: (row["system"] != OURS, name(row).lower(), row["in_flight"])),
        ("Operation", name),
        whole("Callers", "in_flight"),
        ("p50 or throughput", _latency_or_rate),
        whole("CPU (us)", "cpu_us_per_op"),
    )


def clients_blocks(rows: list[Row]) -> Iterator[Block]:
    """Yield the calls from another process, with etcd's if it was measured."""
    no_ratio = {"value": math.nan}
    yield Table.of(
        rows,
        label("Call", "{via}: {call}"),
        whole("Callers", "in_flight"),
        ("quorate", lambda row: rate(row[OURS])),
        ("etcd", lambda row: rate(row.get("etcd", {}))),
        ("etcd's client", lambda row: row.get("etcd_via", "-")),
        ("Ratio", lambda row: cells(row.get("ratio", no_ratio))[0]),
        ("Quartiles", lambda row: cells(row.get("ratio", no_ratio))[1]),
        ("Bare cluster", lambda row: cells(row.get("bare_ratio", no_ratio))[0]),
    )
    ratios = [metric(row, "ratio.value") for row in rows]
    if ratios and all(ratio > 0 for ratio in ratios):
        yield Prose([f"The geometric mean of the ratios is {small(geometric_mean(ratios))}."])


def _cluster(row: Row) -> str:
    hosts, learners = row["hosts"], row.get("learners")
    return f"{hosts - learners} voters, {learners} learners" if learners else f"{hosts} hosts"


def scaling_tables(
    rows: list[Row],
    cpu_roles: Sequence[str] = tuple(ROLES),
    bytes_roles: Sequence[str] = tuple(ROLES),
) -> Iterator[Block]:
    """Yield the CPU time and the bytes per operation of these roles, with a column per cluster."""
    clusters = list(dict.fromkeys(map(_cluster, rows)))
    tables = (("CPU time (us)", "cpu_us", cpu_roles), ("Bytes sent", "bytes", bytes_roles))
    for corner, field, roles in tables:
        lines: list[list[str]] = []
        for operation in dict.fromkeys(row["operation"] for row in rows):
            each = {_cluster(row): row for row in matching(rows, operation=operation)}
            for role in roles:
                figures = (metric(each.get(cluster), f"{role}_{field}") for cluster in clusters)
                shown = (number(value, 1 if value < 100 else 0) for value in figures)
                lines.append([f"{operation}: {ROLES[role]}", *shown])
        yield Table([f"{corner} per operation", *clusters], lines)
