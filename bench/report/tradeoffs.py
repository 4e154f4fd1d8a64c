"""The table of `quorate bench tradeoffs`, and the notes that explain it. No I/O."""

import math
import textwrap
from typing import Any

from quorate.bench.report.blocks import Block, Lines, Row, Table
from quorate.bench.report.columns import number
from quorate.bench.report.lookup import metric

LINE_CHARACTERS = 100
NO_ANSWER = "fails"
"""Stands for the staleness where no read succeeded."""


def duration(ms: float) -> str:
    """Format milliseconds with two or three digits, in a unit that suits them."""
    if math.isnan(ms):
        return "-"
    if ms == 0:
        return "0"
    value, unit = (ms * 1000, "us") if ms < 0.1 else (ms, "ms") if ms < 999.5 else (ms / 1000, "s")
    return f"{number(value, 2 if value < 0.995 else 1 if value < 9.95 else 0)} {unit}"


def rate(per_s: float) -> str:
    """Format a throughput with three significant digits."""
    return "-" if math.isnan(per_s) else f"{number(float(f'{per_s:.3g}'))}/s"


def share(percent: float) -> str:
    """Format a percentage, which is shown as 0 or 100 only if it is exactly that."""
    if math.isnan(percent):
        return "-"
    return f"{percent if percent in (0, 100) else min(max(percent, 1), 99):.0f}%"


def staleness(ms: float) -> str:
    """Format a staleness, which is nan if no read succeeded."""
    return NO_ANSWER if math.isnan(ms) else duration(ms)


def setup(found: dict[str, Any]) -> str:
    """Describe the cluster of a result in a few words."""
    return (
        f"{found['hosts']} hosts, {found['delay_ms']:g} ms one-way delay, "
        f"{found['value_bytes']:,}-byte values, {found['partition_s']:g} s partitions, "
        f"reads bounded to {found['bound_ms']:,} ms"
    )


def table(found: dict[str, Any]) -> Table:
    """Return the table, with one row per level."""
    return Table.of(
        found["rows"],
        ("Level", lambda row: row["name"]),
        ("p50", lambda row: duration(row["p50_ms"])),
        ("p99", lambda row: duration(row["p99_ms"])),
        ("Throughput", lambda row: rate(row["ops_per_s"])),
        ("Up, majority", lambda row: share(row["in_majority_percent"])),
        ("Up, minority", lambda row: share(row["in_minority_percent"])),
        ("Stale", lambda row: staleness(row["stale_p99_ms"])),
        ("Stale, majority", lambda row: staleness(row["stale_majority_ms"])),
        ("Stale, minority", lambda row: staleness(row["stale_minority_ms"])),
        ("Lost", lambda row: share(metric(row, "lost_percent"))),
        ("In conflict", lambda row: share(metric(row, "conflict_percent"))),
    )


def blocks(found: dict[str, Any]) -> list[Block]:
    """Return the table with its setup and notes, as the terminal shows it."""
    notes = (
        "p50, p99: the latency of one caller on a follower.",
        f"Throughput: {found['in_flight']:,} calls in flight over all hosts. Session, bounded and "
        "local reads have one caller per host.",
        f"Up: the calls that succeeded within {found['deadline_s']:g} s on each side of a "
        "network partition. Bounded reads fail on both sides until the partition is detected, so "
        "their share grows with --seconds.",
        "Stale: how long a newer value had been acknowledged when a read began; p99 normally, and "
        "the maximum on each side of the partition. A write's row shows local reads of such "
        f'writes. "{NO_ANSWER}" means that no read succeeded.',
        "Lost, In conflict: both sides of the partition add 1 to the same keys. The share of the "
        "acknowledged updates that the values lack afterwards, and the share whose key is on a "
        "conflict feed.",
        *(_errors(row) for row in [*found["rows"], *found.get("mixes", ())] if row["errors"]),
    )
    lines = [
        line
        for note in notes
        for line in textwrap.wrap(note, LINE_CHARACTERS, subsequent_indent="  ")
    ]
    return [Lines([setup(found)]), table(found), Lines(lines), *_mix_blocks(found)]


def _mix_blocks(found: dict[str, Any]) -> list[Block]:
    """Return the comparison on the user's mix, which a stored result may lack."""
    if "mixes" not in found:
        return []
    heading = [
        f"Your mix: {found['read_percent']:g}% reads, {found['keys']:,} keys, "
        f"{found['contention_percent']:g}% of the calls on one hot key, "
        f"{found['mix_callers']} callers, no partition.",
        "Each write reads its key and adds 1. Lost: the acknowledged writes that the values lack.",
    ]
    mixes = Table.of(
        found["mixes"],
        ("Levels", lambda row: row["name"]),
        ("p50", lambda row: duration(row["p50_us"] / 1000)),
        ("p99", lambda row: duration(row["p99_us"] / 1000)),
        ("Throughput", lambda row: rate(row["ops_per_s"])),
        ("Lost", lambda row: share(metric(row, "lost_percent"))),
    )
    return [Lines(heading), mixes]


def _errors(row: Row) -> str:
    return f"ERRORS without a partition: {row['errors']:,} in {row['name']}s ({row['error']})"
