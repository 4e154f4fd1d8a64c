"""Measures the outages of each consistency level, for the whole cluster and for each host.

An outage starts when a call is waiting or has failed, and ends with the next acknowledgement. Time
in which nobody called does not start an outage, unless the hosts were down or paused. A measurement
is therefore only as precise as the interval between calls. The wait for the first acknowledgement
is startup, not an outage, if it ends before the first fault.

Latency is not an outage. While links or disks are slow, a wait in which no call fails is an outage
only if it is much longer than the calls that succeed under the same faults. The cluster has an
outage only if every host that was called meanwhile has one.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate, pairwise
from statistics import median
from typing import Any, Literal

from quorate.chaos.report import units
from quorate.chaos.report.costs import MEASURES, Cost, measure_costs
from quorate.chaos.report.fault_spans import ABSENT, Fault, film
from quorate.chaos.report.run_data import Call, RunData, calls_of, faults_of
from quorate.consistency.check.history import History
from quorate.core.structures.text_table import table_lines

Kind = Literal["write", "read"]
Period = tuple[float, float]

OUTAGE_MIN_S = 0.25
"""A shorter wait counts as latency, not as an outage."""
LATENCY_FACTOR = 2
"""On slow links or disks, a wait of up to this many median latencies counts as latency too."""
LATENCY_CALLS_MIN = 3
"""Fewer acknowledged calls do not show that the service works at their latency."""
LISTED_OUTAGES_MAX = 100
"""The number of outages of one level and host that `run.json` lists."""
READS = ("read", "get", "look", "scan", "list")
"""An operation whose name starts with one of these words is a read. All others are writes."""
LEVEL_ORDER = ("strong", "linearizable", "lease", "bounded", "session", "eventual", "crdt", "local")


@dataclass(frozen=True, slots=True)
class Outage:
    """A period without an acknowledgement, in seconds."""

    start: float
    end: float
    recovered: bool = True
    """False if no call succeeded again. `end` is then the end of the last attempt."""
    down: bool = False
    """Whether the host (for the cluster: every host) was down or paused during the outage."""

    @property
    def seconds(self) -> float:
        return self.end - self.start

    def text(self) -> str:
        """Return the length as `680 ms`, or as `over 3 s` if the outage never ended."""
        return ("" if self.recovered else "over ") + units.seconds(self.seconds)


@dataclass(frozen=True, slots=True)
class Service:
    """How the writes or the reads of one consistency level were served."""

    level: str
    """Empty if the history records no levels."""
    kind: Kind
    host: str | None
    """The host that was called. None stands for the cluster, which serves while any host does."""
    calls: int
    acknowledged: int
    outages: tuple[Outage, ...]
    """In time order."""
    noun: str
    """`writes` or `reads`, or `calls` for operations named `call`."""
    costs: Mapping[str, Cost] = field(default_factory=dict[str, Cost], compare=False)
    """What the level cost, by measure. Only `with_costs` sets it, and only for the cluster."""

    @property
    def name(self) -> str:
        """A label such as `strong writes`."""
        return f"{self.level} {self.noun}".lstrip()

    @property
    def longest(self) -> Outage | None:
        return max(self.outages, key=lambda outage: outage.seconds, default=None)

    @property
    def longest_s(self) -> float:
        return max((outage.seconds for outage in self.outages), default=0.0)

    @property
    def total_s(self) -> float:
        return sum(outage.seconds for outage in self.outages)

    def text(self) -> str:
        """Return the longest outage as `680 ms`, as `2 s (down)`, or as `none`."""
        longest = self.longest
        if longest is None:
            return "none"
        return longest.text() + (" (down)" if longest.down else "")

    def as_dict(self) -> dict[str, Any]:
        """Return plain values for `run.json`."""
        return {
            "level": self.level,
            "kind": self.kind,
            "host": self.host,
            "calls": self.calls,
            "acknowledged": self.acknowledged,
            "longest_s": round(self.longest_s, 4),
            "total_s": round(self.total_s, 4),
            "costs": {name: cost.as_dict() for name, cost in self.costs.items()},
            "periods": [
                {
                    "start_s": round(outage.start, 4),
                    "end_s": round(outage.end, 4),
                    "recovered": outage.recovered,
                    "down": outage.down,
                }
                for outage in self.outages[:LISTED_OUTAGES_MAX]
            ],
        }


def outages(
    history: History,
    fault_events: Iterable[Mapping[str, Any]] = (),
    *,
    zero_s: float = 0.0,
    min_s: float = OUTAGE_MIN_S,
) -> list[Service]:
    """Measure the outages in a history.

    Args:
        history: Operations recorded with `client.op(..., level="strong")`. The final reads are
            ignored. So are operations without a level, unless no operation has one.
        fault_events: The lines of `faults.jsonl`. They tell when a host was down or paused.
        zero_s: The time on the history's clock that the result calls 0.
        min_s: The shortest wait that counts as an outage.

    Returns:
        For each level and kind, the cluster's entry followed by one entry for each host.
    """
    return measure(calls_of(history, zero_s), faults_of(fault_events, zero_s), min_s)


def measure(
    calls: Sequence[Call], faults: Sequence[Fault], min_s: float = OUTAGE_MIN_S
) -> list[Service]:
    """Like `outages`, for the calls and faults of a report."""
    load = [call for call in calls if not call.final]
    load = [call for call in load if call.level] or load
    end_s = max((call.last for call in load), default=0.0)
    groups: dict[tuple[str, Kind], list[Call]] = {}
    for call in load:
        groups.setdefault((call.level, kind_of(call.f)), []).append(call)
    stopped = [
        (frame.begin, frame.end, set(frame.hosts))
        for frame in film([one for one in faults if one.condition in ABSENT], end_s)
    ]
    slowed = [
        (frame.begin, frame.end)
        for frame in film(faults, end_s)
        if "impaired" in frame.links.values() or "degraded" in frame.hosts.values()
    ]
    first_fault = min((fault.begin for fault in faults), default=float("-inf"))
    found: list[Service] = []
    for level, kind in sorted(groups, key=_rank):
        group = groups[level, kind]
        hosts = sorted({call.host for call in group})
        noun = "calls" if all(call.f == "call" for call in group) else f"{kind}s"
        services: list[Service] = []
        for host in (*filter(None, hosts), None):
            own = [call for call in group if host in (None, call.host)]
            called = hosts if host is None else [host]
            down = [(begin, end) for begin, end, gone in stopped if gone.issuperset(called)]
            acknowledged = sum(call.outcome == "ok" for call in own)
            gaps = _without_latency(_gaps(own, down, min_s, first_fault), own, slowed)
            if host is None and services:  # the median of all hosts hides a slow host's latency
                gaps = tuple(gap for gap in gaps if _is_shared(gap, services, group))
            services.append(Service(level, kind, host, len(own), acknowledged, gaps, noun))
        found += [services[-1], *services[:-1]]
    return found


def with_costs(record: RunData) -> list[Service]:
    """Like `measure`, and add the costs of each level to the cluster's entries."""
    costs = measure_costs(record.calls)
    return [
        one if one.host else replace(one, costs=costs[one.level, one.kind])
        for one in measure(record.calls, record.faults)
    ]


def kind_of(name: str) -> Kind:
    """Return whether the operation called `name` is a read or a write."""
    return "read" if name.startswith(READS) else "write"


def _rank(group: tuple[str, Kind]) -> tuple[int, str, bool]:
    level, kind = group
    place = LEVEL_ORDER.index(level) if level in LEVEL_ORDER else len(LEVEL_ORDER)
    return place, level, kind == "read"


def _is_shared(gap: Outage, services: Sequence[Service], calls: Sequence[Call]) -> bool:
    """Return whether hosts had an outage during a gap, and none merely served slowly."""
    stopped = {
        service.host
        for service in services
        if any(outage.start < gap.end and gap.start < outage.end for outage in service.outages)
    }
    # A host that was first called just before the gap ended does not show that it served.
    until = gap.end - OUTAGE_MIN_S
    called = {call.host for call in calls if call.start <= until and call.last > gap.start}
    return bool(stopped) and called <= stopped


def _gaps(
    calls: Sequence[Call], down: Sequence[Period], min_s: float, first_fault: float
) -> tuple[Outage, ...]:
    """Return the parts of the gaps between acknowledgements in which service was wanted."""
    wanted = sorted([*((call.start, call.last) for call in calls), *down])
    reach = list(accumulate((end for _, end in wanted), max))
    acknowledged = sorted(call.last for call in calls if call.outcome == "ok")
    found: list[Outage] = []
    for last, following in pairwise([float("-inf"), *acknowledged, float("inf")]):
        first = bisect_right(reach, last)
        if first == len(wanted):
            break
        start, end = max(last, wanted[first][0]), min(following, reach[-1])
        starting = last == float("-inf") and following <= first_fault
        if end - start >= min_s and not starting:
            stopped = any(begin < end and start < until for begin, until in down)
            found.append(Outage(start, end, following == end, stopped))
    return tuple(found)


def _without_latency(
    gaps: Sequence[Outage], calls: Sequence[Call], slowed: Sequence[Period]
) -> tuple[Outage, ...]:
    """Drop the gaps that are no longer than is usual for a period with slow links or disks."""
    served = sorted((call.start, call.last) for call in calls if call.outcome == "ok")
    failures = sorted(call.last for call in calls if call.outcome != "ok")
    usual: list[tuple[float, float, float]] = []
    for begin, end in slowed:
        started = served[bisect_left(served, (begin,)) : bisect_left(served, (end,))]
        latencies = [finish - start for start, finish in started if finish <= end]
        if len(latencies) >= LATENCY_CALLS_MIN:
            usual.append((begin, end, LATENCY_FACTOR * median(latencies)))

    def is_latency(gap: Outage) -> bool:
        if gap.down or bisect_left(failures, gap.start) < bisect_right(failures, gap.end):
            return False
        return any(
            begin < gap.end and gap.start < end and gap.seconds <= limit_s
            for begin, end, limit_s in usual
        )

    return tuple(gap for gap in gaps if not is_latency(gap))


def summaries(services: Sequence[Service]) -> list[list[list[str]]]:
    """Return the tables of the longest outages and of the costs, omitting an empty one.

    Each table has a header, and then one row for each level and kind.
    """
    hosts = sorted({one.host for one in services if one.host is not None})
    rows: dict[str, dict[str | None, str]] = {}
    for one in services:
        rows.setdefault(one.name, {})[one.host] = one.text()
    longest = [
        ["longest outage", "cluster", *(f"host {host}" for host in hosts)],
        *([name, *(row.get(host, "-") for host in (None, *hosts))] for name, row in rows.items()),
    ]
    costs = [["cost", *MEASURES]] + [
        [one.name, *(one.costs[name].text() if name in one.costs else "-" for name in MEASURES)]
        for one in services
        if one.costs
    ]
    return [table for table in (longest, costs) if table[1:]]


def headline(services: Sequence[Service]) -> list[str]:
    """Return the lines of `summaries` for the terminal, or none if there were no calls."""
    lines: list[str] = []
    for table in summaries(services):
        lines += ["", *table_lines(table, gap=3)]
    return lines[1:]
