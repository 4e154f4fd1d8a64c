"""Code that is shared by the tests of this folder."""

import os
import sys
from pathlib import Path
from typing import Any

import quorate
from quorate.bench import results_file
from quorate.bench.cases.throughput import row
from quorate.bench.load.closed_loop import Load
from quorate.bench.load.histogram import Histogram
from quorate.bench.report.blocks import as_text
from quorate.bench.report.sections import sections
from quorate.bench.systems.base import Work
from tests.tidy.source import ROOT

RELEASED = ROOT / "tests/bench/released_result.json"
"""A result of every benchmark as release faa06acc wrote it, without the histograms."""


def lines_of(found: dict[str, Any], systems: dict[str, Any] | None = None) -> list[str]:
    """The lines of the text report's sections for these results."""
    return as_text(sections(found, systems or {})).splitlines()


def load(per_s: int, p50_ms: float) -> Load:
    return Load(per_s, 0, 1.0, Histogram({}, 0).merge(Histogram.of([int(p50_ms * 1e6)] * 100)))


def writes(system: str, per_s: int, p50_ms: float) -> dict[str, Any]:
    work = Work("put", 1024, "leader", 1.0, 0.0)
    return row(
        system, work, [load(per_s, p50_ms), load(per_s + 200, p50_ms), load(per_s - 100, p50_ms)]
    )


def result(ours_per_s: int = 25_000) -> dict[str, Any]:
    return {
        "schema": results_file.SCHEMA,
        "command": "python -m quorate.bench run",
        "commit": "abc1234",
        "began_at": "2026-01-01 00:00 UTC",
        "plan": {"mode": "full", "repetitions": 3, "seconds": 4.0},
        "machine": {
            "cpu": "a processor",
            "cores": 2,
            "memory_bytes": 8_000_000_000,
            "kernel": "6.1",
            "python": "CPython 3.11.7",
            "libraries": {"lmdb": "3.0.0", "uvloop": None},
            "filesystem": "ext4",
            "load_average": 0.1,
            "disk": {"fdatasync_4k_p50_us": 130.0, "fdatasync_4k_p99_us": 300.0},
            "lmdb": {"commit_p50_us": 270.0, "commit_p99_us": 500.0, "commits_per_s": 3600.0},
        },
        "overhead_ns": {"1": 1500.0},
        "systems": {
            "quorate": {"durable": "synced", "synced": True, "configuration": {"version": "1"}},
            "pysyncobj": {"durable": "not", "synced": False, "configuration": {"version": "2"}},
            "etcd": {"missing": "etcd is not on PATH: apt-get install etcd-server"},
        },
        "results": {
            "writes": [writes("quorate", ours_per_s, 40.0), writes("pysyncobj", 5_000, 160.0)],
            "failover": {"kills": 30, "ms": {"median": 700.0, "p99": 1600.0, "max": 1600.0}},
        },
        "failed": {},
        "sync_us": [130.0, 140.0],
        "interrupted": False,
    }


ENV = {**os.environ, "PYTHONPATH": str(Path(quorate.__file__).parent.parent)}
TINY = ["--quick", "--systems", "quorate", "--seconds", "0.2"]


def bench(*arguments: str) -> list[str]:
    return [sys.executable, "-m", "quorate.bench", "run", *TINY, *arguments]


def running_below(folder: Path) -> list[str]:
    """Command lines of processes that name `folder`."""
    found: list[str] = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and int(entry.name) != os.getpid():
            try:
                line = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode()
            except OSError:
                continue
            if str(folder) in line:
                found.append(line)
    return found
