"""What counts as stale: versions and times of reads against those of the writes."""

from quorate.bench.load.staleness import Read, WriteTimes, staleness

MS = 1_000_000
WRITTEN = [WriteTimes(n * 10 * MS, n * 10 * MS + 2 * MS) for n in range(10)]
"""Version 1 is acknowledged at 2 ms, version 2 at 12 ms, …"""


def test_a_read_of_the_newest_is_not_stale() -> None:
    assert staleness(WRITTEN, [Read(13 * MS, 14 * MS, 2)]).max_ns == 0


def test_a_read_is_stale_for_as_long_as_a_newer_one_had_been_acknowledged() -> None:
    stale = staleness(WRITTEN, [Read(35 * MS, 36 * MS, 2), Read(35 * MS, 36 * MS, 4)])
    assert stale.max_ns == 13 * MS  # version 3 was acknowledged at 22 ms
    assert (stale.count, stale.percentile(50)) == (2, 0)


def test_a_write_acknowledged_during_a_read_does_not_make_it_stale() -> None:
    assert staleness(WRITTEN, [Read(11 * MS, 60 * MS, 1)]).max_ns == 0


def test_a_version_read_before_its_acknowledgement_is_not_stale() -> None:
    assert staleness(WRITTEN, [Read(11 * MS, 12 * MS, 2)]).max_ns == 0


def test_nothing_read_though_there_was_something_is_stale() -> None:
    assert staleness(WRITTEN, [Read(5 * MS, 6 * MS, 0)]).max_ns == 3 * MS
