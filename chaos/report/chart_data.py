"""Computes the data for the throughput, latency and availability charts.

A call counts towards throughput and availability at the time of its response. It counts towards
latency at its start, so that a call that waited through a fault appears where the fault began.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from quorate.chaos.report.run_data import Call
from quorate.chaos.report.time_buckets import Grid
from quorate.core.structures.histogram import percentile

OPERATIONS_MAX = 6
"""The number of series in a chart. Rarer operations are combined."""
LEVELS_MAX = 8
OTHERS = "others"


def operation_names(calls: Iterable[Call]) -> list[str]:
    """Return the series names, most frequent first, ending with `others` if there are too many."""
    counted = Counter(call.f for call in calls)
    names = [name for name, _ in sorted(counted.items(), key=lambda item: (-item[1], item[0]))]
    return names if len(names) <= OPERATIONS_MAX else [*names[: OPERATIONS_MAX - 1], OTHERS]


# --- throughput and latency -----------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Throughput:
    """Throughput, as responses per bucket."""

    grid: Grid
    ok: dict[str, list[int]]
    """By operation."""
    fail: list[int]
    unknown: list[int]

    def per_s(self, name: str) -> list[float]:
        return [n / self.grid.lasts(bucket) for bucket, n in enumerate(self.ok[name])]

    def total_per_s(self) -> list[float]:
        """Return the throughput of all operations together, per bucket."""
        return [
            sum(row[bucket] for row in self.ok.values()) / self.grid.lasts(bucket)
            for bucket in range(self.grid.count)
        ]


def pace(calls: Sequence[Call], cells: Grid) -> Throughput:
    """Count the responses per bucket. An unanswered call counts as unknown at its start."""
    names = operation_names(calls)
    known = set(names)
    found = Throughput(
        cells, {name: [0] * cells.count for name in names}, [0] * cells.count, [0] * cells.count
    )
    for call in calls:
        bucket = cells.of(call.last)
        if call.outcome == "ok":
            found.ok[call.f if call.f in known else OTHERS][bucket] += 1
        elif call.outcome == "fail":
            found.fail[bucket] += 1
        else:
            found.unknown[bucket] += 1
    return found


@dataclass(frozen=True, slots=True)
class Latency:
    """Latencies of one bucket, in seconds."""

    p50: float
    p99: float
    most: float
    count: int


def latency(calls: Sequence[Call], cells: Grid) -> dict[str, list[Latency | None]]:
    """Return the latencies of acknowledged calls, by operation and by start bucket."""
    names = operation_names(calls)
    known = set(names)
    taken: dict[str, list[list[float]]] = {name: [[] for _ in range(cells.count)] for name in names}
    for call in calls:
        took = call.took_s
        if call.outcome == "ok" and took is not None:
            taken[call.f if call.f in known else OTHERS][cells.of(call.start)].append(took)
    return {name: [spread(values) for values in rows] for name, rows in taken.items()}


def spread(values: Iterable[float]) -> Latency | None:
    """Return nearest-rank percentiles, or None if there are no values."""
    ordered = sorted(values)
    if not ordered:
        return None
    p50, p99 = (percentile(ordered, percent) for percent in (50, 99))
    return Latency(p50, p99, ordered[-1], len(ordered))


# --- availability ---------------------------------------------------------------------------------


@dataclass(slots=True)
class Cell:
    """The outcomes of one host's calls in one bucket."""

    ok: int = 0
    fail: int = 0
    unknown: int = 0
    waiting: bool = False
    """A call was in flight through the whole bucket, or the host was absent in its middle."""

    @property
    def answered(self) -> int:
        return self.ok + self.fail + self.unknown

    @property
    def share(self) -> float | None:
        """The fraction of responses that succeeded. 0 if calls only waited, and None if idle."""
        if self.answered:
            return self.ok / self.answered
        return 0.0 if self.waiting else None


Row = tuple[str, str]
"""(host, consistency level). The operation's name stands in for a missing level."""


def level_of(call: Call) -> str:
    return call.level or call.f


def level_names(calls: Iterable[Call]) -> dict[str, str]:
    """Map each level to its label. The rarest levels are combined."""
    counted = Counter(level_of(call) for call in calls)
    names = sorted(counted, key=lambda name: (-counted[name], name))
    few = len(names) <= LEVELS_MAX
    return {
        name: name if few or place < LEVELS_MAX - 1 else OTHERS for place, name in enumerate(names)
    }


def availability(
    calls: Sequence[Call], cells: Grid, absences: Mapping[str, Sequence[tuple[float, float]]]
) -> dict[Row, list[Cell]]:
    """Return the outcomes per bucket, sorted by host and level. An absent host makes no calls."""
    rows: dict[Row, list[Cell]] = {}
    names = level_names(calls)
    for call in calls:
        level = names[level_of(call)]
        row = rows.get((call.host, level))
        if row is None:
            row = rows[call.host, level] = [Cell() for _ in range(cells.count)]
            for begin, end in absences.get(call.host, ()):
                for bucket in range(cells.of(begin), cells.of(end) + 1):
                    middle = (cells.begin(bucket) + cells.stop(bucket)) / 2
                    row[bucket].waiting |= begin <= middle < end
        last = cells.of(call.last)
        for bucket in range(cells.of(call.start) + 1, last):
            row[bucket].waiting = True
        cell = row[last]
        if call.outcome == "ok":
            cell.ok += 1
        elif call.outcome == "fail":
            cell.fail += 1
        else:
            cell.unknown += 1
    return dict(sorted(rows.items()))
