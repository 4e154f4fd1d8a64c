"""Computes the cost of each fault: the service on each side, and the recovery times.

A value that was not measured is None, never 0. For example, a fault that ended during another one
has no throughput recovery time of its own.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from quorate.chaos.report.chart_data import level_names, level_of, spread
from quorate.chaos.report.fault_spans import ABSENT, Fault, film, sides
from quorate.chaos.report.run_data import Call

RATE_BACK_PERCENT = 80
"""Throughput counts as recovered at this percentage of its level before the first fault."""
PACE_WINDOW_S = 0.5
SERVED_FAULTS_MAX = 100

# --- service on each side -------------------------------------------------------------------------


@dataclass(slots=True)
class SideCalls:
    """The calls that one side made at one consistency level during all faults of one name."""

    fault: str
    side: tuple[str, ...]
    majority: bool
    level: str
    number: int
    """The number of the first of these faults."""
    occasions: set[int] = field(default_factory=set)
    """The oldest active fault at each call, by its number."""
    made: int = 0
    during: int = 0
    """The number of calls acknowledged before the fault ended."""
    took: list[float] = field(default_factory=list)
    """The latency of each acknowledged call, in seconds."""

    @property
    def times(self) -> int:
        return len(self.occasions)

    @property
    def ok(self) -> int:
        return len(self.took)

    @property
    def p99_s(self) -> float | None:
        found = spread(self.took)
        return found and found.p99


def served(
    calls: Sequence[Call], faults: Sequence[Fault], hosts: Sequence[str], end_s: float
) -> list[SideCalls]:
    """Summarize the first `SERVED_FAULTS_MAX` faults by name, side and level.

    A call counts once, for all the faults that were active when it began.
    """
    starts, names = [call.start for call in calls], level_names(calls)
    found: dict[tuple[str, tuple[str, ...], str], SideCalls] = {}
    for frame in film(faults[:SERVED_FAULTS_MAX], end_s):
        if not frame.faults:
            continue
        name = " + ".join(sorted({fault.name for fault in frame.faults}))
        end = min(fault.lasts_until(end_s) for fault in frame.faults)
        gone = {host for host, condition in frame.hosts.items() if condition in ABSENT}
        side_of = {host: tuple(side) for side in sides(hosts, frame.links, gone) for host in side}
        for call in calls[bisect_left(starts, frame.begin) : bisect_left(starts, frame.end)]:
            side, level = side_of.get(call.host), names[level_of(call)]
            if side is None:
                continue
            most = 2 * len(side) > len(hosts) and not gone.intersection(side)
            first = SideCalls(name, side, most, level, frame.faults[0].number)
            one = found.setdefault((name, side, level), first)
            one.occasions.add(frame.faults[0].number)
            one.made += 1
            if call.outcome == "ok" and call.took_s is not None:
                one.took.append(call.took_s)
                one.during += call.last <= end
    return sorted(
        found.values(), key=lambda one: (one.number, not one.majority, one.side, one.level)
    )


# --- recovery times -------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Recovery:
    """The cost of one fault, in seconds. None means not before the next fault or the test's end."""

    fault: Fault
    ok: int
    fail: int
    unknown: int
    """`ok`, `fail` and `unknown` count the responses during the fault."""
    first_s: float | None
    """The time from the fault's end until a new call was acknowledged on any host."""
    every_s: float | None
    """The time until a new call was acknowledged on every host that worked before the fault."""
    pace_s: float | None
    """The time until throughput reached 80% of its level before the first fault."""
    watched_s: float
    """The time from the fault's end until the next fault or the end of the test."""
    alone: bool
    """Whether no other fault was active at its end, and there was time to measure throughput."""
    slow: tuple[str, ...] = field(default=())
    """The hosts that did not recover within `watched_s`."""


def recoveries(calls: Sequence[Call], faults: Sequence[Fault], end_s: float) -> list[Recovery]:
    """Return the recovery of each fault, in order."""
    answered = sorted(
        (call for call in calls if call.outcome == "ok"),
        key=lambda call: call.last,
    )
    ends = [call.last for call in answered]
    before = _pace_before(ends, faults)
    others = sorted((call.last, call.outcome) for call in calls if call.outcome != "ok")
    first_ends: dict[str, float] = {}
    for call in answered:
        first_ends.setdefault(call.host, call.last)
    found: list[Recovery] = []
    for fault in faults:
        end = fault.lasts_until(end_s)
        until = min([f.begin for f in faults if f.begin >= end and f is not fault], default=end_s)
        busy = any(f is not fault and f.begin < end < f.lasts_until(end_s) for f in faults)
        watched = 0.0 if fault.end is None else max(0.0, until - end)
        after = answered[bisect_left(ends, end) : bisect_right(ends, until)] if watched else []
        first = _first_by_host(after, end)
        worked = {host for host, time in first_ends.items() if time <= fault.begin}
        slow = tuple(sorted(worked - set(first))) if watched else ()
        other = others[bisect_left(others, (fault.begin, "")) : bisect_right(others, (end, "~"))]
        alone = not busy and watched >= PACE_WINDOW_S
        found.append(
            Recovery(
                fault,
                bisect_right(ends, end) - bisect_left(ends, fault.begin),
                sum(outcome == "fail" for _, outcome in other),
                sum(outcome != "fail" for _, outcome in other),
                min(first.values(), default=None),
                None if slow or not first else max(first.values()),
                _pace_back(ends, end, until, before) if alone else None,
                watched,
                alone,
                slow,
            )
        )
    return found


def _first_by_host(after: Iterable[Call], end: float) -> dict[str, float]:
    found: dict[str, float] = {}
    for call in after:
        if call.start >= end and call.host not in found:
            found[call.host] = call.last - end
    return found


def _pace_before(ends: Sequence[float], faults: Sequence[Fault]) -> float:
    """Return the throughput before the first fault, ignoring the first half second."""
    begin = min((fault.begin for fault in faults), default=0.0)
    since = min(0.5, begin / 2)
    count = bisect_left(ends, begin) - bisect_left(ends, since)
    return count / (begin - since) if begin > since else 0.0


def _pace_back(ends: Sequence[float], end: float, until: float, before: float) -> float | None:
    """Return the time from `end` to the start of the first window with enough throughput."""
    wanted = before * PACE_WINDOW_S * RATE_BACK_PERCENT / 100
    step, tries = PACE_WINDOW_S / 10, int(max(0.0, until - end) / (PACE_WINDOW_S / 10)) + 1
    for place in range(tries if before else 0):
        since = end + place * step
        if since + PACE_WINDOW_S > until + step / 2:
            break
        if bisect_left(ends, since + PACE_WINDOW_S) - bisect_left(ends, since) >= wanted:
            return place * step
    return None
