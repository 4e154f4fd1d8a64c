"""Turns seeds into runs, and runs many seeds in parallel.

A `BatchOptions` and a seed give the same run in any process. Reports are returned in seed order.
"""

import random
import signal
import time
import warnings
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from itertools import islice
from multiprocessing import get_context
from pathlib import Path
from typing import Any

from quorate.chaos.selftest.catalogue import MUTANTS, subject_of
from quorate.chaos.selftest.subjects.mixed.configuration import MIXED
from quorate.chaos.virtual.garbage import collected_once
from quorate.chaos.virtual.options import SECONDS, Options
from quorate.chaos.virtual.run import Report, Run

AHEAD = 4
"""The number of runs queued for each worker process."""
KNOWN = Path(__file__).with_name("seeds.txt")


@dataclass(frozen=True, slots=True)
class BatchOptions:
    """The options shared by all seeds of a batch.

    Attributes:
        subjects: Subject names or "module:Class" paths. Seeds alternate between them.
        only: The indexes of the scheduled faults to inject. By default, all are injected.
        features: The features of the subject `mixed`, instead of the drawn ones.
    """

    subjects: tuple[str, ...]
    seconds: float = SECONDS
    plant: str | None = None
    hosts: int | None = None
    only: tuple[int, ...] | None = None
    features: tuple[str, ...] | None = None

    def subject(self, seed: int) -> str:
        return self.subjects[seed % len(self.subjects)]

    def options(self, seed: int) -> Options:
        """Return the options of the run for `seed`."""
        subject = self.subject(seed)
        choices: dict[str, Any] = {"seconds": self.seconds, "hosts": self.hosts}
        if subject == MIXED:
            choices["features"] = self.features
        if self.plant is not None:
            choices |= MUTANTS[self.plant].world
        options = subject_of(subject).draw_options(seed, subject, **choices)
        planned = [one for name in options.subjects for one in subject_of(name).planned(options)]
        in_order = sorted((*options.faults, *planned), key=lambda fault: fault.at_s)
        options = replace(options, faults=tuple(in_order))
        if self.only is None:
            return options
        faults = tuple(options.faults[at] for at in self.only if at < len(options.faults))
        return replace(options, faults=faults)

    def run(self, options: Options, echo: Callable[[str], object] | None = None) -> Report:
        """Execute one run, with the injected bug if there is one."""
        subjects = [subject_of(name) for name in options.subjects]
        plant = nullcontext() if self.plant is None else MUTANTS[self.plant].injected()
        with warnings.catch_warnings(), plant, seeded(options.seed):
            warnings.simplefilter("ignore", RuntimeWarning)  # coroutines of killed processes
            return Run(options, subjects, echo=echo).run()


@contextmanager
def seeded(seed: int) -> Generator[None]:
    """Seed the `random` module during the block, because the code under test may use it."""
    before = random.getstate()
    random.seed(seed)
    try:
        yield
    finally:
        random.setstate(before)


@dataclass(frozen=True, slots=True)
class SeedResult:
    """A run's report and the processor time that it took."""

    report: Report
    processor_s: float


def run_seeds(task: BatchOptions, seeds: Iterable[int], jobs: int) -> Generator[SeedResult]:
    """Run all seeds, `jobs` at a time, and yield the results in order."""
    if jobs <= 1:
        for seed in seeds:
            yield _timed(task, seed)
        return
    waiting = iter(seeds)
    pool = ProcessPoolExecutor(
        jobs, mp_context=get_context("fork"), initializer=_leave_interrupts_to_the_parent
    )
    try:
        ahead = [pool.submit(_timed, task, seed) for seed in islice(waiting, AHEAD * jobs)]
        while ahead:
            yield ahead.pop(0).result()
            ahead.extend(pool.submit(_timed, task, seed) for seed in islice(waiting, 1))
    finally:
        pool.shutdown(cancel_futures=True)


def _leave_interrupts_to_the_parent() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)


def _timed(task: BatchOptions, seed: int) -> SeedResult:
    began = time.process_time()
    with collected_once():  # a run cannot collect its own world, which it still refers to
        report = task.run(task.options(seed))
    return SeedResult(report, time.process_time() - began)


def known_seeds(subject: str) -> list[int]:
    """Return the subject's regression seeds from `seeds.txt`."""
    rows = (line.partition("#")[0].split() for line in KNOWN.read_text().splitlines())
    return [int(row[1]) for row in rows if row and row[0] == subject]
