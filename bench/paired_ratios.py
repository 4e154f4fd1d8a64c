"""The paired method, by which every published ratio is measured.

The sides of a comparison all keep running, and take turns in short bursts. A change in the speed
of the machine therefore affects the bursts of one round alike. Each round gives one ratio, and the
result is the median of those ratios with its quartiles.
"""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from statistics import quantiles

from quorate.bench.load.closed_loop import Load

Figure = dict[str, float]
"""A `value`. A ratio also has the quartiles `low` and `high`, and its number of `pairs`."""


async def alternate[Side, Result](
    sides: Mapping[Side, Callable[[], Awaitable[Result]]], rounds: int, *, warm_up: bool = True
) -> dict[Side, list[Result]]:
    """Run one burst of each side per round. Every other round runs them in reverse order.

    Args:
        sides: The function that runs one burst, for each side.
        rounds: The number of rounds whose results are kept.
        warm_up: Whether to begin with a round whose results are discarded.

    Returns:
        The results of each side, in the order of the rounds.
    """
    results: dict[Side, list[Result]] = {side: [] for side in sides}
    for number in range(-1 if warm_up else 0, rounds):
        for side in list(sides)[:: -1 if number % 2 else 1]:
            result = await sides[side]()
            if number >= 0:
                results[side].append(result)
    return results


def ratio(above: Sequence[float], below: Sequence[float]) -> Figure:
    """Divide two sides round by round.

    Returns:
        The median ratio and its quartiles. They are nan unless there are at least two rounds and
        every figure is positive, because leaving out a failed burst would favour its side.
    """
    low = value = high = math.nan
    if len(above) > 1 and all(figure > 0 for figure in (*above, *below)):
        ratios = [ours / theirs for ours, theirs in zip(above, below, strict=True)]
        low, value, high = quantiles(ratios, method="inclusive")
    return {"value": value, "low": low, "high": high, "pairs": len(above)}


def rates(loads: Sequence[Load]) -> list[float]:
    """Return the throughput of each burst, or nan for a burst with errors."""
    return [math.nan if load.errors else load.ops_per_s for load in loads]


def latencies(loads: Sequence[Load]) -> list[float]:
    """Return the median latency of each burst, or nan for a burst with errors."""
    return [math.nan if load.errors else load.latency.percentile(50) for load in loads]
