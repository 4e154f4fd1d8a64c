"""Computes the staleness of reads from recorded writes and reads. No I/O.

All times come from the machine's monotonic clock. Versions 1, 2, 3, … are written sequentially. A
read is stale if a newer version was acknowledged before the read began. Versions acknowledged
during the read do not count.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import NamedTuple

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


def staleness(written: Sequence[WriteTimes], reads: Iterable[Read]) -> Histogram:
    """Return how long a newer version had been acknowledged when each read began, or 0 if none had.

    `written[n]` is the write of version n + 1.
    """
    acknowledged = [write.acknowledged_ns for write in written]
    return Histogram.of(
        read.called_ns - acknowledged[read.version]
        if bisect_right(acknowledged, read.called_ns) > read.version
        else 0
        for read in reads
    )
