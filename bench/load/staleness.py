"""Computes the age and staleness of reads from recorded writes and reads. No I/O.

All times come from the machine's monotonic clock. Versions 1, 2, 3, … are written sequentially. A
read is stale if a newer version was acknowledged before the read began. Versions acknowledged
during the read do not count.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from quorate.bench.load.histogram import Histogram


class WriteTimes(NamedTuple):
    """The times of one write, in nanoseconds."""

    called_ns: int
    acknowledged_ns: int


class Read(NamedTuple):
    """One read. `version` is 0 if the key did not exist yet."""

    called_ns: int
    returned_ns: int
    version: int


@dataclass(slots=True)
class Ages:
    """Histograms over all reads."""

    age: Histogram = field(default_factory=Histogram)
    """Time from the start of a write until a read returned that version."""
    stale: Histogram = field(default_factory=Histogram)
    """Time since a newer version was acknowledged when the read began, or 0 for a fresh read."""
    versions: Counter[int] = field(default_factory=Counter[int])
    """Maps the number of missed versions to the number of reads."""

    @property
    def stale_share(self) -> float:
        """The fraction of reads that were stale, or nan if there were no reads."""
        count = self.versions.total()
        return 1 - self.versions[0] / count if count else float("nan")

    def versions_percentile(self, percent: float) -> float:
        return Histogram.of(self.versions.elements()).percentile(percent)

    def merge(self, other: Ages) -> Ages:
        """Return the combination of both sets of histograms."""
        return Ages(
            self.age.merge(other.age),
            self.stale.merge(other.stale),
            self.versions + other.versions,
        )

    def to_json(self) -> dict[str, Any]:
        return {
            "age": self.age.to_json(),
            "stale": self.stale.to_json(),
            "versions": [[missing, n] for missing, n in sorted(self.versions.items())],
        }


def ages(written: Sequence[WriteTimes], reads: Iterable[Read]) -> Ages:
    """Compute the histograms. `written[n]` is the write of version n + 1."""
    acknowledged = [one.acknowledged_ns for one in written]
    age_ns: list[int] = []
    stale_ns: list[int] = []
    versions: Counter[int] = Counter()
    for read in reads:
        known = bisect_right(acknowledged, read.called_ns)
        missing = max(0, known - read.version)
        versions[missing] += 1
        stale_ns.append(read.called_ns - acknowledged[read.version] if missing else 0)
        if 0 < read.version <= len(written):
            age_ns.append(read.returned_ns - written[read.version - 1].called_ns)
    return Ages(Histogram.of(age_ns), Histogram.of(stale_ns), versions)
