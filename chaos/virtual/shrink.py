"""Shrinks a failing run to the fewest faults that still reproduce the failure.

A smaller run keeps the seed and the random generators of the remaining faults. It counts only if it
finds the same kind of violation.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass

from quorate.chaos.virtual.run import Report

TRIES_MAX = 60

Try = Callable[[tuple[int, ...]], Report]


@dataclass(frozen=True, slots=True)
class ShrinkResult:
    """The indexes of the remaining faults, and the report of the run with only those."""

    only: tuple[int, ...]
    report: Report
    tries: int


def kind_of(finding: str) -> str:
    """Remove the numbers and host IDs from a finding, because they differ between runs."""
    return re.sub(r"\b(?:[a-g]|0x[0-9a-f]+)\b|\d+(?:\.\d+)?", "…", finding)


def reduce(broken: Report, count: int, attempt: Try, tries_max: int = TRIES_MAX) -> ShrinkResult:
    """Remove as many of the `count` faults as possible, in halves first and then smaller parts."""
    wanted = kind_of(broken.findings[0])
    best = broken

    def fails(rest: tuple[int, ...]) -> bool:
        nonlocal best
        report = attempt(rest)
        if report.verdict != "broken" or kind_of(report.findings[0]) != wanted:
            return False
        best = report
        return True

    only, tries = fewest(tuple(range(count)), fails, tries_max)
    return ShrinkResult(only, best, tries)


def fewest[T](
    faults: tuple[T, ...], fails: Callable[[tuple[T, ...]], bool], tries_max: int
) -> tuple[tuple[T, ...], int]:
    """Return a small part of `faults` for which `fails` holds, and the number of parts tried."""
    parts, tries = 2, 0
    while faults and tries < tries_max:
        size = max(1, -(-len(faults) // parts))
        for at in range(0, len(faults), size):
            rest = faults[:at] + faults[at + size :]
            tries += 1
            if fails(rest):
                faults, parts = rest, max(2, parts - 1)
                break
            if tries >= tries_max:
                break
        else:
            if size == 1:
                break
            parts *= 2
    return faults, tries
