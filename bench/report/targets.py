"""The paired ratios and the counts that benchmarks record, with their targets. No I/O."""

from __future__ import annotations

import math
from typing import NamedTuple

from quorate.bench.paired_ratios import Figure
from quorate.bench.report.blocks import Table
from quorate.bench.report.columns import small


class Target(NamedTuple):
    """The title of a figure, and its bound if it has one."""

    title: str
    at_most: float | None = None
    at_least: float | None = None

    def cells(self, figure: Figure) -> tuple[str, ...]:
        """Return the row of a table. A figure that could not be measured has no verdict."""
        value, bound, reached = figure["value"], "", False
        if self.at_most is not None:
            bound, reached = f"at most {self.at_most:g}", round(value, 2) <= self.at_most
        elif self.at_least is not None:
            bound, reached = f"at least {self.at_least:g}", round(value, 2) >= self.at_least
        if math.isnan(value):
            return self.title, "-", "", bound, ""
        spread = f"{small(figure['low'])} to {small(figure['high'])}" if "low" in figure else ""
        verdict = "" if not bound else "reached" if reached else "missed"
        return self.title, small(value), spread, bound, verdict


TARGETS = {
    "put_calls": Target("Python calls for one `kv.put` on the leader, all hosts", at_most=550),
    "write_vs_etcd": Target("One write, p50, relative to etcd", at_most=0.85),
    "writes_vs_etcd": Target("Writes per second, 1,024 callers, relative to etcd"),
    "commit_wait_ms": Target("Wait from a commit to a watcher on a follower (ms)", at_most=0),
    "job_entries": Target("Raft entries for a job that an idle worker takes", at_most=2),
    "job_vs_write": Target("One job, p50, in single writes", at_most=4),
    "job_vs_redis": Target("One job, p50, relative to Redis"),
    "jobs_vs_redis": Target("Jobs per second, 192 callers, relative to Redis"),
    "jobs_vs_waitaof": Target(
        "Jobs per second, 192 callers, relative to Redis with `WAITAOF`", at_least=1
    ),
    "publishes_vs_redis": Target("Strong publishes per second, 192 callers, relative to Redis"),
    "step_entries": Target("Entries for a LangGraph step, async client", at_most=1.1),
    "blocking_step_entries": Target("Entries for a LangGraph step, sync client", at_most=1.1),
    "step_vs_postgres": Target(
        "LangGraph steps per second, client, one thread, relative to PostgreSQL", at_least=0.8
    ),
    "steps_vs_postgres": Target(
        "LangGraph steps per second, client, 32 threads, relative to PostgreSQL"
    ),
    "task_client_calls": Target("Client calls for a Celery task", at_most=3),
    "task_entries": Target("Entries for a Celery task", at_most=2),
    "task_vs_redis": Target(
        "Celery tasks per second, 1 in flight, relative to Redis", at_least=0.6
    ),
    "tasks_vs_redis": Target(
        "Celery tasks per second, 192 in flight, relative to Redis", at_least=0.9
    ),
    "turn_64_vs_9": Target(
        "CPU time of an eventual turn on all hosts, 64 hosts relative to 9", at_most=1.2
    ),
    "job_learners_vs_3": Target(
        "The leader's CPU time for a job, 5 voters and 22 learners relative to 3 hosts", at_most=1.5
    ),
    "job_voters_vs_3": Target("The leader's CPU time for a job, 27 voters relative to 3 hosts"),
}
"""By the key under which a benchmark records the figure."""


def targets_table(figures: dict[str, Figure]) -> Table:
    """Return the figures that a run measured, each with its target."""
    rows = [target.cells(figures[key]) for key, target in TARGETS.items() if key in figures]
    return Table(("Figure", "Measured", "Quartiles", "Target", "Verdict"), rows, left=(0, 4))
