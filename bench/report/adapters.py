"""The tables of the LangGraph and Celery back ends, whose target is the rate of their peers."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.bench.questions.langgraph import CASES
from quorate.bench.report.blocks import Block, Row, Table
from quorate.bench.report.columns import number
from quorate.bench.report.figures import spread_percent
from quorate.bench.report.headline import latency, rate
from quorate.bench.report.lookup import find
from quorate.bench.systems import langgraph

BROKERS = {"celery": "Redis, appendfsync always", "celery-quorate": "quorate, three hosts"}


def _relative(ours: Row, peer: Row) -> str:
    if not ours or not peer or not peer["ops_per_s"] or ours is peer:
        return "-"
    ratio = ours["ops_per_s"] / peer["ops_per_s"]
    return f"{ratio:.2f}{', missed' if ratio < 1 else ''}"


def langgraph_blocks(rows: list[Row]) -> Iterator[Block]:
    """Yield the steps per second with each checkpointer, and quorate's relative to its peers."""
    rates: list[list[str]] = []
    ratios: list[list[str]] = []
    peers = (langgraph.LangGraphPostgres, langgraph.LangGraphSqlite)
    for kind in langgraph.KINDS:
        found = [find(rows, system=kind.name, case=case.name) for case in CASES]
        if not all(found):
            continue
        spread = max(spread_percent(row["ops_per_s_each"]) for row in found)
        figures = [*(row["ops_per_s"] for row in found), spread, found[-1]["cpu_us_per_op"]]
        rates.append([kind.title, *map(number, figures)])
        for row in () if kind in peers else found:
            others = [find(rows, system=peer.name, case=row["case"]) for peer in peers]
            if any(others):
                cells = (_relative(row, other) for other in others)
                ratios.append([f"{kind.title}, {row['case']}", *cells])
    heads = (f"Steps/s, {case.name}" for case in CASES)
    yield Table(("LangGraph checkpointer", *heads, "Spread (%)", "CPU per step (us)"), rates)
    if ratios:
        yield Table(("Relative rate (target: at least 1)", "To PostgreSQL", "To SQLite"), ratios)


def celery_blocks(rows: list[Row]) -> Iterator[Block]:
    """Yield the tasks per second on each broker and result back end."""
    lines = [
        [
            *(BROKERS[row["system"]], number(row["in_flight"]), rate(row), latency(row)),
            _relative(row, find(rows, system="celery", in_flight=row["in_flight"])),
        ]
        for row in rows
    ]
    relative = "Relative to Redis (target: at least 1)"
    yield Table(("Celery back end", "In flight", "Tasks", "Median latency", relative), lines)
