"""The tables of the LangGraph and Celery back ends. No I/O."""

from collections.abc import Iterator

from quorate.bench.cases.langgraph import CASES
from quorate.bench.report.blocks import Block, Row, Table
from quorate.bench.report.columns import number, whole
from quorate.bench.report.headline import latency, rate
from quorate.bench.report.lookup import find
from quorate.bench.systems import langgraph

BROKERS = {"celery": "Redis, appendfsync always", "celery-quorate": "quorate, three hosts"}


def langgraph_blocks(rows: list[Row]) -> Iterator[Block]:
    """Yield the steps per second with each checkpointer."""
    cells: list[list[str]] = []
    for kind in langgraph.KINDS:
        found = [find(rows, system=kind.name, case=case) for case in CASES]
        if all(found):
            figures = [*(row["ops_per_s"] for row in found), found[-1]["cpu_us_per_op"]]
            cells.append([kind.title, *map(number, figures)])
    heads = (f"Steps/s, {case}" for case in CASES)
    yield Table(("LangGraph checkpointer", *heads, "CPU per step (us)"), cells)


def celery_blocks(rows: list[Row]) -> Iterator[Block]:
    """Yield the tasks per second on each broker and result back end."""
    yield Table.of(
        rows,
        ("Celery back end", lambda row: BROKERS[row["system"]]),
        whole("In flight", "in_flight"),
        ("Tasks", rate),
        ("Median latency", lambda row: latency(row) if row["in_flight"] == 1 else "-"),
    )
