"""The paired method: the order of the bursts, and what a ratio ignores and refuses."""

import asyncio
import math
from functools import partial
from itertools import count

import pytest

from quorate.bench import paired_ratios
from quorate.bench.cases.headline import RATIOS, ROUNDS, WAITAOF_JOBS
from quorate.bench.load.closed_loop import Load
from quorate.bench.load.histogram import Histogram
from quorate.bench.report.figures import cells


def test_the_sides_take_turns_to_go_first_after_a_discarded_round() -> None:
    clock = count()

    async def burst() -> int:
        return next(clock)

    sides = {"a": burst, "b": burst}
    assert asyncio.run(paired_ratios.alternate(sides, 3)) == {"a": [2, 5, 6], "b": [3, 4, 7]}


def test_a_machine_that_changes_its_speed_does_not_move_the_ratio() -> None:
    slowdowns = iter([1, 1, 1, 9, 9, 9, 9, 9, 2, 2])

    async def burst(cost: float) -> float:
        return cost * next(slowdowns)

    sides = {"ours": partial(burst, 3.0), "theirs": partial(burst, 2.0)}
    ours, theirs = asyncio.run(paired_ratios.alternate(sides, 5, warm_up=False)).values()
    assert paired_ratios.ratio(ours, theirs) == {"value": 1.5, "low": 1.5, "high": 1.5, "pairs": 5}


def test_the_spread_is_the_quartiles_of_the_ratios() -> None:
    found = paired_ratios.ratio([10, 40, 6, 4, 500], [10, 20, 2, 1, 100])
    assert (found["low"], found["value"], found["high"]) == (2, 3, 4)


@pytest.mark.parametrize("failed", [Load(9, 1, 1.0, Histogram.of([5])), Load(0, 0, 1.0)])
@pytest.mark.parametrize("figures", [paired_ratios.rates, paired_ratios.latencies])
def test_a_failed_burst_gives_no_ratio(failed: Load, figures) -> None:
    good = Load(9, 0, 1.0, Histogram.of([5]))
    found = paired_ratios.ratio(figures([good] * 3), figures([good, failed, good]))
    assert math.isnan(found["value"])
    assert cells(found) == ("-", "")


def test_the_sides_of_each_ratio_are_neighbours_and_each_case_is_measured_once() -> None:
    for above, below, _ in RATIOS.values():
        (cases,) = [cases for cases in ROUNDS if above in cases]
        assert abs(cases.index(above) - cases.index(below)) == 1
    cases = [case for cases in ROUNDS for case in cases]
    assert len(cases) == len(set(cases))
    assert [case.callers for case in cases if case.system == WAITAOF_JOBS.system] == [192]
