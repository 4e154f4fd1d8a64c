"""`make bench-guard`: a performance regression check for writes, jobs, tasks and clients.

Counts are compared with a file of expected values. Each one is held, broken or
unknown. Counts are unknown on a Python version that the file lacks, and unknown is not a pass. The
exit code is 0 if all held, 1 if any is broken, and otherwise 3 if any is unknown.

After an intended change, update the file with `python -m quorate.bench.guard --renew`. To
test the guard itself, `--plant python` adds 20% more steps per write.
"""

import argparse
import asyncio
import json
import math
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from quorate.bench.guard import celery_counts, client_times
from quorate.bench.guard.count import count, python_version
from quorate.bench.guard.operation_counts import count_operations
from quorate.bench.report.blocks import Table
from quorate.bench.report.columns import small
from quorate.bench.results_file import NotWritten, WrongResult, put_in_place, read_document

SCHEMA = "quorate-guard/1"
EXPECTED = Path(__file__).parents[1] / "results" / "guard.json"
STEPS_LIMIT_PERCENT = 3.0
"""Steps and calls are deterministic. This margin allows for small code changes."""
COUNTS_LIMIT_PERCENT = 1.0
"""The margin for encodes, tasks, frames, bytes and commits."""
TASK_LIMIT_PERCENT = 10.0
"""The margin for counts from real processes. It is less than one more call or entry."""
TIME_LIMIT_PERCENT = 50.0
"""The margin for processor time, which other work on the machine raises."""
INJECTED_PERCENT = 20.0
STEPS_PER_SPIN = 3
INJECTED_ON = "steps of the interpreter, 64 at once"
Verdict = Literal["held", "broken", "unknown"]


@dataclass(frozen=True, slots=True)
class Finding:
    """One metric and its verdict. `limit_percent` is the allowed rise above `expected`."""

    name: str
    expected: float
    found: float
    limit_percent: float
    verdict: Verdict

    @property
    def change_percent(self) -> float:
        return 100 * (self.found / self.expected - 1) if self.expected else math.nan


def limit_percent(name: str) -> float:
    """Return how far a metric may rise, in percent."""
    if name.endswith(celery_counts.NAME):
        return TASK_LIMIT_PERCENT
    if name.startswith(client_times.NAME):
        return TIME_LIMIT_PERCENT
    is_steps = name.startswith(("steps", "calls"))
    return STEPS_LIMIT_PERCENT if is_steps else COUNTS_LIMIT_PERCENT


def evaluate(expected: Mapping[str, float], found: Mapping[str, float]) -> list[Finding]:
    """Check every metric. A value below the expected one holds, and a missing one is unknown."""
    findings: list[Finding] = []
    for name in dict.fromkeys((*expected, *found)):
        was, now, limit = (
            expected.get(name, math.nan),
            found.get(name, math.nan),
            limit_percent(name),
        )
        verdict: Verdict = "held" if now <= was * (1 + limit / 100) else "broken"
        if math.isnan(was) or math.isnan(now):
            verdict = "unknown"
        findings.append(Finding(name, was, now, limit, verdict))
    return findings


def exit_code(findings: list[Finding]) -> int:
    """0 held, 1 broken, 3 unknown."""
    verdicts = {finding.verdict for finding in findings}
    return 1 if "broken" in verdicts else 3 if "unknown" in verdicts or not verdicts else 0


def table(findings: list[Finding]) -> Table:
    """Return the findings as a table."""
    rows = [
        (
            finding.name,
            small(finding.expected),
            small(finding.found),
            "-" if math.isnan(finding.change_percent) else f"{finding.change_percent:+.1f} %",
            f"+{finding.limit_percent:g} %",
            finding.verdict,
        )
        for finding in findings
    ]
    return Table(
        (
            "per strong write, or per named operation",
            "expected",
            "found",
            "change",
            "limit",
            "verdict",
        ),
        rows,
    )


def read(path: Path) -> dict[str, Any]:
    """Read the file of expected values. Raises `WrongResult`."""
    return read_document(path, SCHEMA, "make it with --renew")


def renewed(before: dict[str, Any] | None, version: str, counts: dict[str, float]) -> str:
    """Return the new file contents, keeping the counts of other Python versions."""
    kept: dict[str, dict[str, float]] = {} if before is None else before["counts"]
    document: dict[str, Any] = {
        "schema": SCHEMA,
        "command": "python -m quorate.bench.guard --renew",
        "counts": dict(sorted({**kept, version: counts}.items())),
    }
    return json.dumps(document, indent=1) + "\n"


def spin(steps: float) -> Callable[[], object]:
    """Return a function that takes about `steps` interpreter steps."""
    turns = max(1, round(steps / STEPS_PER_SPIN))

    def burn() -> None:
        for _ in range(turns):
            pass

    return burn


def count_all(extra: Callable[[], object] | None = None) -> dict[str, float]:
    """Return every count. `extra` runs with each strong write, to inject a slowdown."""
    counts = count(extra) | count_operations() | asyncio.run(celery_counts.count_task())
    return counts | asyncio.run(client_times.time_calls())


def main(arguments: list[str] | None = None) -> int:
    """Run the guard; returns the exit code, 2 for a file of expectations that cannot be used."""
    parser = argparse.ArgumentParser("python -m quorate.bench.guard")
    parser.add_argument("--renew", action="store_true", help="save the results as expected values")
    parser.add_argument("--plant", choices=("python",), help="self-test: slow writes down")
    parser.add_argument("--expected", type=Path, default=EXPECTED, metavar="FILE")
    options = parser.parse_args(arguments)
    began, version = time.monotonic(), python_version()
    try:
        before = read(options.expected) if options.expected.exists() or not options.renew else None
        if options.renew:
            put_in_place(options.expected, renewed(before, version, count_all()))
            print(f"{options.expected} is renewed for {version}")
            return 0
    except (WrongResult, NotWritten) as error:
        print(error, file=sys.stderr)
        return 2
    assert before is not None
    expected: dict[str, float] = before["counts"].get(version, {})
    more = expected.get(INJECTED_ON, 0.0) * INJECTED_PERCENT / 100
    findings = evaluate(expected, count_all(spin(more) if options.plant else None))
    print(table(findings).text())
    code = exit_code(findings)
    text = {
        0: "held",
        1: "BROKEN",
        3: f"UNKNOWN: not measured, or no expectation for {version} (--renew)",
    }[code]
    print(f"\n{text}, in {time.monotonic() - began:.0f} s")
    return code
