"""`quorate chaos virtual`: simulates many seeds and prints a trace of the first failure.

A failure is reduced to the fewest faults that reproduce it, and printed with its replay command.
"""

import argparse
import json
import shlex
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import asdict, replace
from itertools import chain, count, islice
from typing import Any

from quorate.chaos.selftest.catalogue import MUTANTS, WORKLOAD, subject_of
from quorate.chaos.selftest.seeds import BatchOptions, SeedResult, known_seeds, run_seeds
from quorate.chaos.selftest.subjects.mixed.configuration import MIXED, draw_configuration
from quorate.chaos.virtual.coverage import REQUIRED, never_reached
from quorate.chaos.virtual.options import SECONDS
from quorate.chaos.virtual.run import Report
from quorate.chaos.virtual.shrink import reduce
from quorate.chaos.virtual.world import HOST_IDS
from quorate.core.errors import UsageError

FINDINGS_SHOWN_MAX = 6
LINE_EVERY_S = 10.0
"""The interval between progress lines when standard error is not a terminal."""
CODES = {"held": 0, "broken": 1, "unknown": 3}
NEVER_REACHED = 4
INTERRUPTED = 130


def virtual(args: argparse.Namespace) -> int:
    """Run the command and return its exit code. Raises `UsageError` for an invalid option."""
    task = _task(args)
    if args.seed is not None:
        return _one(task, args)
    return _many(task, args)


def _task(args: argparse.Namespace) -> BatchOptions:
    workloads = tuple(WORKLOAD + name for name in args.workload or ())
    plant, subjects = args.plant, (*(args.subject or ()), *workloads) or (MIXED,)
    if plant is not None:
        if plant not in MUTANTS:
            known = ", ".join(sorted(MUTANTS))
            raise UsageError(f"unknown injected bug {plant!r}: choose one of {known}")
        subjects = workloads or (MUTANTS[plant].subject,)
    for name in subjects:
        subject_of(name)
    if args.only is not None and args.seed is None:
        raise UsageError("--only selects faults of a single run: add --seed")
    if args.hosts is not None and not 1 <= args.hosts <= len(HOST_IDS):
        raise UsageError(f"--hosts must be 1 to {len(HOST_IDS)}, not {args.hosts}")
    features = None if args.features is None else tuple(args.features.split(","))
    if features is not None:
        if MIXED not in subjects:
            raise UsageError(f"--features applies to the subject {MIXED}, not to {subjects[0]}")
        draw_configuration(0, features=features)  # refuses unknown names before any run
    return BatchOptions(subjects, args.seconds, plant, args.hosts, _numbers(args.only), features)


def _numbers(text: str | None) -> tuple[int, ...] | None:
    if text is None:
        return None
    try:
        return tuple(int(part) for part in text.split(",") if part)
    except ValueError:
        raise UsageError(f"--only expects comma-separated numbers, not {text!r}") from None


# --- one run --------------------------------------------------------------------------------------


def _one(task: BatchOptions, args: argparse.Namespace) -> int:
    report = task.run(task.options(args.seed), print if args.transcript else None)
    if args.json:
        print(json.dumps(asdict(report)))
    else:
        _print_report(task, report, with_trace=not args.transcript)
    return _code(task, [report])


def _code(task: BatchOptions, reports: list[Report]) -> int:
    """Return the exit code. With an injected bug, success means that the bug was detected."""
    if task.plant is not None:
        return 0 if any(report.verdict == "broken" for report in reports) else 1
    # A broken seed has the lowest code, and an undecided one must not hide it.
    return min({CODES[report.verdict] for report in reports} - {0}, default=0)


# --- many runs ------------------------------------------------------------------------------------


def _seeds(task: BatchOptions, args: argparse.Namespace) -> Iterator[int]:
    numbers = count(args.first_seed)
    if args.soak is None:
        numbers = islice(numbers, args.seeds)
    if len(task.subjects) == 1 and task.plant is None and args.first_seed == 0:
        return chain(known_seeds(task.subjects[0]), numbers)
    return numbers


def _many(task: BatchOptions, args: argparse.Namespace) -> int:
    progress = _Progress(None if args.soak is not None else args.seeds)
    reports: list[Report] = []
    interrupted = False
    with closing(run_seeds(task, _seeds(task, args), args.jobs)) as runs, progress:
        try:
            for done in runs:
                reports.append(done.report)
                progress.on_done(done)
                if done.report.verdict != "held":
                    if not args.all:
                        break
                    progress.echo(
                        f"{done.report.verdict}: {replay_command(task, done.report.seed)}"
                    )
                if args.soak and progress.real_s > args.soak and len(reports) >= args.seeds:
                    break
        except KeyboardInterrupt:
            interrupted = True
    failed = [report for report in reports if report.verdict != "held"]
    # Other options narrow the draw, so that some situations cannot occur.
    is_default = task == BatchOptions((MIXED,))
    unreached = never_reached(progress.reached, len(reports)) if is_default else []
    if args.json:
        rows = [_row(task, one) for one in failed]
        coverage = {"coverage": progress.reached, "never_reached": unreached}
        print(json.dumps(progress.summary() | coverage | {"failed": rows}))
    else:
        if failed:
            _explain(task, failed[0])
        for report in failed[1:]:
            _print_report(task, report, with_trace=False)
        for name, value in progress.summary().items():
            print(f"{name:26} {value}")
        if MIXED in task.subjects:
            _print_coverage(reports, unreached)
    if interrupted:
        return INTERRUPTED
    return _code(task, reports) or (NEVER_REACHED if unreached else 0)


def _print_coverage(reports: list[Report], unreached: list[str]) -> None:
    print(f"{'rare situations':40} {'times':>7} {'seeds':>7}")
    for name in dict.fromkeys(chain(REQUIRED, *(report.coverage for report in reports))):
        counts = [report.coverage[name] for report in reports if name in report.coverage]
        print(f"  {name:38} {sum(counts):7} {len(counts):7}")
    if unreached:
        print(f"never reached in {len(reports)} seeds, so not tested: {', '.join(unreached)}")


def _row(task: BatchOptions, report: Report) -> dict[str, Any]:
    return {
        "seed": report.seed,
        "subject": task.subject(report.seed),
        "configuration": report.configuration,
        "verdict": report.verdict,
        "findings": report.findings,
        "replay": replay_command(task, report.seed),
    }


class _Progress:
    """Counts the finished runs and reports progress on standard error."""

    def __init__(self, seeds: int | None) -> None:
        self._wanted = seeds
        self._began = time.monotonic()
        self._printed_at = self._began
        self._live = sys.stderr.isatty()
        self._verdicts: Counter[str] = Counter()
        self._counts: Counter[str] = Counter()
        self._faults: Counter[str] = Counter()
        self.reached: Counter[str] = Counter()
        self._virtual_s = self._processor_s = self._heal_s = 0.0

    def __enter__(self) -> _Progress:
        return self

    def __exit__(self, *_: object) -> None:
        if self._live and self._verdicts:
            self._write("\n")

    @property
    def real_s(self) -> float:
        return time.monotonic() - self._began

    def on_done(self, done: SeedResult) -> None:
        report = done.report
        self._verdicts[report.verdict] += 1
        self._counts.update(report.counts)
        self._faults.update(report.faults)
        self.reached.update(report.coverage)
        self._virtual_s += report.virtual_s
        self._processor_s += done.processor_s
        self._heal_s = max(self._heal_s, report.heal_s)
        if self._live:
            self._write(f"\r{self.line()}\x1b[K")
        elif time.monotonic() - self._printed_at > LINE_EVERY_S:
            self._printed_at = time.monotonic()
            self._write(self.line() + "\n")

    def echo(self, text: str) -> None:
        """Print a line that later progress lines do not overwrite."""
        self._write(f"\r{text}\x1b[K\n" if self._live else f"{text}\n")

    def line(self) -> str:
        done = self._verdicts.total()
        if self._wanted is None:
            return f"{done} seeds, {self._verdicts['held']} held, {self.real_s:.0f} s"
        left_s = self.real_s / done * max(0, self._wanted - done)
        held = self._verdicts["held"]
        return f"{done} of {self._wanted} seeds, {held} held, about {left_s:.0f} s left"

    def _write(self, text: str) -> None:
        with suppress(BrokenPipeError):
            sys.stderr.write(text)
            sys.stderr.flush()

    def summary(self) -> dict[str, Any]:
        return {
            "seeds": self._verdicts.total(),
            **{verdict: self._verdicts[verdict] for verdict in CODES},
            **dict(sorted(self._counts.items())),
            "longest healing, s": round(self._heal_s, 1),
            "virtual s": round(self._virtual_s),
            "processor s": round(self._processor_s, 1),
            "virtual s a processor s": round(self._virtual_s / max(self._processor_s, 0.001), 1),
            "troubles": " ".join(f"{name} {n}" for name, n in sorted(self._faults.items())),
        }


# --- reporting ------------------------------------------------------------------------------------


def replay_command(task: BatchOptions, seed: int) -> str:
    """Return the command that reproduces the run of `seed`."""
    words = ["quorate", "chaos", "virtual", "--seed", str(seed)]
    subject = task.subject(seed)
    if task.plant is not None:
        words += ["--plant", task.plant]
    if subject.startswith(WORKLOAD):
        words += ["--workload", subject.removeprefix(WORKLOAD)]
    elif task.plant is None:
        words += ["--subject", subject]
    if task.seconds != SECONDS:
        words += ["--seconds", f"{task.seconds:g}"]
    if task.hosts is not None:
        words += ["--hosts", str(task.hosts)]
    if task.features is not None:
        words += ["--features", ",".join(task.features)]
    if task.only is not None:
        words += ["--only", ",".join(map(str, task.only))]
    return shlex.join([*words, "--transcript"])


def _explain(task: BatchOptions, report: Report) -> None:
    """Print a failure, reduced to the fewest faults that reproduce it."""
    options = task.options(report.seed)
    planned = len(options.faults)
    if report.verdict != "broken" or planned == 0:
        _print_report(task, report)
        return

    def attempt(only: tuple[int, ...]) -> Report:
        smaller = replace(task, only=only)
        return smaller.run(smaller.options(report.seed))

    reduced = reduce(report, planned, attempt)
    print(f"{len(reduced.only)} of its {planned} faults are enough ({reduced.tries} runs tried)")
    _print_report(replace(task, only=reduced.only), reduced.report)


def _print_report(task: BatchOptions, report: Report, *, with_trace: bool = True) -> None:
    if with_trace:
        for line in report.trace:
            print("   ", line)
    if report.configuration:
        print("configuration:", report.configuration)
    counts = ", ".join(f"{value} {name}" for name, value in report.counts.items())
    print(
        f"seed {report.seed}, {task.subject(report.seed)}: {report.verdict}; "
        f"{report.virtual_s:.1f} virtual s, {counts}, healed in {report.heal_s:.1f} s, "
        f"transcript {report.hash}"
    )
    for finding in report.findings[:FINDINGS_SHOWN_MAX]:
        print("   ", finding)
    if report.verdict != "held":
        print("replay:", replay_command(task, report.seed))
