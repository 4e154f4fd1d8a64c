"""The paired ratios and the counts that benchmarks record. No I/O."""

import math

from quorate.bench.paired_ratios import Figure
from quorate.bench.report.blocks import Table
from quorate.bench.report.columns import small


def cells(figure: Figure) -> tuple[str, str]:
    """Format the value of a figure, and its quartiles if it is a ratio."""
    if math.isnan(figure["value"]):
        return "-", ""
    quartiles = f"{small(figure['low'])} to {small(figure['high'])}" if "low" in figure else ""
    return small(figure["value"]), quartiles


TITLES = {
    "put_calls": "Python calls for one `kv.put` on the leader, all hosts",
    "write_vs_etcd": "One write, p50, relative to etcd",
    "writes_vs_etcd": "Writes per second, 1,024 callers, relative to etcd",
    "commit_wait_ms": "Wait from a commit to a watcher on a follower (ms)",
    "job_entries": "Raft entries for a job that an idle worker takes",
    "job_vs_write": "One job, p50, in single writes",
    "job_vs_redis": "One job, p50, relative to Redis",
    "jobs_vs_redis": "Jobs per second, 192 callers, relative to Redis",
    "jobs_vs_waitaof": "Jobs per second, 192 callers, relative to Redis with `WAITAOF`",
    "publishes_vs_redis": "Strong publishes per second, 192 callers, relative to Redis",
    "step_entries": "Entries for a LangGraph step, async client",
    "blocking_step_entries": "Entries for a LangGraph step, sync client",
    "step_vs_postgres": "LangGraph steps/s, client, one thread, relative to PostgreSQL",
    "steps_vs_postgres": "LangGraph steps/s, client, 32 threads, relative to PostgreSQL",
    "task_client_calls": "Client calls for a Celery task",
    "task_entries": "Entries for a Celery task",
    "task_vs_redis": "Celery tasks per second, 1 in flight, relative to Redis",
    "tasks_vs_redis": "Celery tasks per second, 192 in flight, relative to Redis",
    "turn_64_vs_9": "CPU time of an eventual turn on all hosts, 64 hosts relative to 9",
    "job_learners_vs_3": "Leader CPU per job, 5 voters and 22 learners relative to 3 hosts",
    "job_voters_vs_3": "Leader CPU per job, 27 voters relative to 3 hosts",
}
"""By the key under which a benchmark records the figure."""


def figures_table(figures: dict[str, Figure]) -> Table:
    """Return the figures that a run measured."""
    rows = [(title, *cells(figures[key])) for key, title in TITLES.items() if key in figures]
    return Table(("Figure", "Measured", "Quartiles"), rows)
