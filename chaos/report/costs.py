"""Measures what each consistency level cost: stale reads, conflicts and overwritten updates.

Stale reads follow from the order of the calls. That order does not show whether two writes had seen
each other, so the other measures come from the hosts' conflict feeds. A workload records a feed as
the operation `conflicts`, which has no key and returns the [key, value] pairs that lost.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, cast

from quorate.chaos.report import units
from quorate.chaos.report.run_data import Call
from quorate.consistency.check.history import Key, Operation
from quorate.consistency.check.version_vectors import is_read
from quorate.consistency.replica.definitions import ReplicaConfig

MEASURES = STALE, CONFLICTS, OVERWRITTEN = "stale reads", "keys in conflict", "overwritten updates"
FEED_CONFLICTS_MAX = ReplicaConfig().conflicts_max
"""A host drops older conflicts from the feed of a store."""
WRITES = ("write", "insert", "put", "add")
VISIBLE_WRITES = {"linearizable": "strong", "strong": "strong", "eventual": "eventual"}
"""The only level of writes that these reads must show. Other reads must show all writes."""


@dataclass(slots=True)
class Cost:
    """One measure of one level."""

    examined: int = 0
    times: list[float] = field(default_factory=list)
    """When each call that counts began."""
    is_partial: bool = False
    """Whether a conflict feed was full or could not be read, so that more calls may count."""

    def add(self, call: Call, counts: bool) -> None:
        """Record a call that was examined, and whether it counts."""
        self.examined += 1
        if counts:
            self.times.append(call.start)

    def text(self) -> str:
        """Return the count as `20 of 122`."""
        prefix = "at least " if self.is_partial else ""
        return f"{prefix}{units.count(len(self.times))} of {units.count(self.examined)}"

    def as_dict(self) -> dict[str, int]:
        """Return plain values for `run.json`."""
        return {"count": len(self.times), "of": self.examined, "partial": self.is_partial}


Costs = dict[tuple[str, str], dict[str, Cost]]
"""By level and kind (`read` or `write`), and then by measure."""


def measure_costs(calls: Sequence[Call]) -> Costs:
    """Return the measures that the history allows, from the calls in order of their start."""
    costs: Costs = defaultdict(lambda: defaultdict(Cost))
    _count_stale_reads(calls, costs)
    _count_conflicts(calls, costs)
    return costs


def _items(result: Any) -> list[Any]:
    return cast("list[Any]", result) if isinstance(result, list) else [result]


def _count_stale_reads(calls: Sequence[Call], costs: Costs) -> None:
    """Examine the acknowledged reads.

    A read is stale if it misses a write that was acknowledged before the read began: it returns
    nothing, a value that was acknowledged before that write began, or a set without that element.
    """
    writers: dict[tuple[Key, str], Operation] = {}
    sets: set[Key] = set()
    unclear: set[Key] = {None}  # a value of these keys does not identify its write
    events: dict[int, Call] = {}
    for call in calls:
        op = call.operation
        if op.outcome == "fail" or call.final:
            continue
        if op.outcome == "ok":
            events[op.invoked if is_read(op) else op.ended] = call
        if op.f == "add" or op.level == "crdt":
            sets.add(op.key)
        if not is_read(op) and (
            op.f not in WRITES or writers.setdefault((op.key, repr(op.value)), op) is not op
        ):
            unclear.add(op.key)

    # For each key and level (None: all), the writes that have been acknowledged so far.
    acknowledged: Counter[tuple[Key, str | None]] = Counter()
    last_invoked: dict[tuple[Key, str | None], int] = defaultdict(lambda: -1)
    has_results = False
    for _, call in sorted(events.items()):
        op = call.operation
        if op.key in unclear:
            continue
        if not is_read(op):
            for scope in ((op.key, call.level), (op.key, None)):
                acknowledged[scope] += 1
                last_invoked[scope] = max(last_invoked[scope], op.invoked)
            continue
        scope = (op.key, VISIBLE_WRITES.get(call.level))
        values = [] if op.result is None else _items(op.result) if op.key in sets else [op.result]
        try:
            ends = [writers[op.key, repr(value)].ended for value in values]
        except KeyError:  # not written by this workload, so its age is unknown
            continue
        if op.key in sets:
            is_stale = sum(end < op.invoked for end in ends) < acknowledged[scope]
        else:
            is_stale = max(ends, default=-1) < last_invoked[scope]
        costs[call.level, "read"][STALE].add(call, is_stale)
        has_results |= bool(ends)
    if not has_results:  # if a workload records no results, all its reads look stale
        costs.clear()


def _count_conflicts(calls: Sequence[Call], costs: Costs) -> None:
    """Examine each written key and each acknowledged write, if the feeds were recorded.

    A key is in conflict if one of its writes lost to a concurrent write on any host. That alone
    does not make the write overwritten: after a partition, the other side also discards writes that
    their own side had already superseded. A write is overwritten if it lost on the host that made
    it, or if it is the newest write of its key that lost anywhere.
    """
    feeds = [call for call in calls if call.f == "conflicts" and call.operation.key is None]
    lost_on: dict[str, set[str]] = defaultdict(set)
    is_partial = False
    for feed in feeds:
        pairs = _items(feed.operation.result)
        is_partial |= feed.outcome != "ok" or len(pairs) >= FEED_CONFLICTS_MAX
        for pair in pairs:
            lost_on[repr(pair)].add(feed.host)
    by_key: dict[tuple[Key, str], list[Call]] = defaultdict(list)
    losers: dict[Operation, bool] = {}  # whether each lost on the host that made it
    for call in calls if feeds else ():
        op = call.operation
        if op.f in WRITES and op.outcome != "fail":
            by_key[op.key, call.level].append(call)
            if hosts := lost_on.get(repr([op.key, op.value])):
                # A forwarded write was made by the owner that its result names.
                losers[op] = str(op.result or call.host) in hosts
    for (_, level), writes in by_key.items():
        conflicts, overwritten = (costs[level, "write"][name] for name in (CONFLICTS, OVERWRITTEN))
        conflicts.is_partial = overwritten.is_partial = is_partial
        # The witness is the timestamp. No write superseded the newest loser: the write that beat it
        # never lost and so leads to the final value, and a successor would be a newer loser.
        newest = max(
            (call for call in writes if call.operation in losers),
            key=lambda call: (call.operation.witness or (), losers[call.operation], call.start),
            default=None,
        )
        conflicts.add(newest or writes[0], bool(newest))
        for call in writes:
            if call.outcome == "ok":
                overwritten.add(call, losers.get(call.operation) or call is newest)
