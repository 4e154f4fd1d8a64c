"""`quorate chaos programs`: runs generated durable programs and reports those that fail."""

import argparse
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Generator
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from functools import partial
from multiprocessing import get_context

from quorate.chaos.selftest.mutants.catalogue import PROGRAM_MUTANTS
from quorate.chaos.selftest.programs.checker import PROMISES
from quorate.chaos.selftest.programs.generate import ADDED_FEATURES, CONCURRENCY, FEATURES
from quorate.chaos.selftest.programs.simulation import (
    BATCH,
    CLUSTER_FEATURES,
    Options,
    Verdict,
    run_batch,
)
from quorate.chaos.virtual.world import HOST_IDS
from quorate.core.errors import UsageError

PROGRESS_EVERY_S = 10.0
SEEDS_LISTED_MAX = 8


def programs(args: argparse.Namespace) -> int:
    """Run the command.

    Returns:
        0 if every program held, or if the injected bug was found. Otherwise 1.

    Raises:
        UsageError: An option has an invalid value.
    """
    options = _options(args)
    first, count = (args.first_seed, args.count) if args.seed is None else (args.seed, 1)
    seeds = range(first, first + count)
    verdicts: list[Verdict] = []
    began = printed_at = time.monotonic()
    with closing(_batches(seeds, options, args.jobs)) as batches:
        for batch in batches:
            verdicts += [one for one in batch if one.seed in seeds]
            if options.plant is not None and _found(options.plant, verdicts):
                break
            if time.monotonic() - printed_at > PROGRESS_EVERY_S:
                printed_at, failed = time.monotonic(), sum(bool(one.violations) for one in verdicts)
                print(f"{len(verdicts)} of {count} programs, {failed} failed", file=sys.stderr)
    failures = sorted((one for one in verdicts if one.violations), key=lambda one: len(one.report))
    for verdict in failures[: args.reports] if args.seed is None else verdicts:
        print(f"{verdict.report}\nreplay: {_replay_command(verdict.seed, args)}\n")
    _summarize(verdicts, failures, time.monotonic() - began)
    if options.plant is not None:
        return 0 if _found(options.plant, verdicts) else 1
    return 1 if failures else 0


def _options(args: argparse.Namespace) -> Options:
    for name, least in (("count", 1), ("jobs", 1), ("first_seed", 0), ("seed", 0), ("reports", 0)):
        if (value := getattr(args, name)) is not None and value < least:
            raise UsageError(f"--{name.replace('_', '-')} must be at least {least}, not {value}")
    if args.hosts is not None and not 1 <= args.hosts <= len(HOST_IDS):
        raise UsageError(f"--hosts must be 1 to {len(HOST_IDS)}, not {args.hosts}")
    if args.plant is not None and args.plant not in PROGRAM_MUTANTS:
        raise UsageError(
            f"unknown injected bug {args.plant!r}: choose from {sorted(PROGRAM_MUTANTS)}"
        )
    without = {name for name in args.without.split(",") if name}
    known = ("concurrency", "calls", *FEATURES, *ADDED_FEATURES, *CLUSTER_FEATURES)
    if unknown := sorted(without.difference(known)):
        raise UsageError(f"unknown feature {unknown[0]!r}: choose from {', '.join(known)}")
    if "concurrency" in without:
        without.update(CONCURRENCY)
    reported = frozenset(() if args.seed is None else (args.seed,))
    return Options(frozenset(without), args.plant, args.hosts, reported)


def _batches(seeds: range, options: Options, jobs: int) -> Generator[list[Verdict]]:
    numbers = range(seeds[0] // BATCH, seeds[-1] // BATCH + 1)
    run = partial(run_batch, options=options)
    if jobs == 1:
        yield from map(run, numbers)
        return
    pool = ProcessPoolExecutor(jobs, mp_context=get_context("fork"))
    try:
        yield from pool.map(run, numbers)
    finally:
        pool.shutdown(cancel_futures=True)


def _found(plant: str, verdicts: list[Verdict]) -> bool:
    promise = PROGRAM_MUTANTS[plant].promise
    return any(one.promise == promise for verdict in verdicts for one in verdict.violations)


def _replay_command(seed: int, args: argparse.Namespace) -> str:
    given = {name: getattr(args, name) for name in ("without", "hosts", "plant")}
    flags = "".join(f" --{name} {value}" for name, value in given.items() if value)
    return f"quorate chaos programs --seed {seed}{flags}"


def _summarize(verdicts: list[Verdict], failures: list[Verdict], seconds: float) -> None:
    counts: Counter[str] = Counter()
    for verdict in verdicts:
        counts.update(verdict.counts)
    print(", ".join(f"{name} {number}" for name, number in sorted(counts.items())))
    broken: dict[str, dict[int, str]] = defaultdict(dict)
    for verdict in failures:
        for promise, text in verdict.violations:
            broken[promise].setdefault(verdict.seed, text)
    for promise in (name for name in PROMISES if name in broken):
        seeds = list(broken[promise])
        listed = " ".join(map(str, seeds[:SEEDS_LISTED_MAX]))
        print(f"{promise}: violated by {len(seeds)} programs; shortest reports first: {listed}")
        print(f"    {seeds[0]}: {broken[promise][seeds[0]]:.200}")
    print(f"{len(verdicts) - len(failures)} of {len(verdicts)} programs held, in {seconds:.1f} s")
