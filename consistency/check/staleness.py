"""Checks bounded staleness.

A read invoked at T must include every write of its key that was acknowledged before T - ms - clock
error. It may lack at most `versions` of the writes acknowledged before T. A read that fails is
always allowed.

The bound applies to reads with the level `bounded`, or to all reads if there are none. A read's
argument may override it, as in {"ms": 200, "versions": 10}. Its "unreachable": [actor, ...] exempts
the writes of those actors. `version_vectors.py` determines what each read saw.
"""

from bisect import bisect_left, bisect_right
from itertools import accumulate

from quorate.consistency.check.history import History, Key, Operation
from quorate.consistency.check.validation import malformed, number
from quorate.consistency.check.values import Actor, Versions
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.consistency.check.version_vectors import VersionVectors, is_read, is_write
from quorate.core.structures.type_guards import as_dict, is_dict, is_list


class _Acknowledged:
    """The acknowledged writes of one actor on one key, by seq."""

    def __init__(self, history: History, pairs: list[tuple[int, Operation]]) -> None:
        pairs.sort(key=lambda pair: (pair[0], pair[1].id))
        self.seqs = [seq for seq, _ in pairs]
        self.writes = [op for _, op in pairs]
        self.end_s = [history.seconds(op.end or 0) for op in self.writes]
        """The acknowledgement time of each of `writes`."""
        places = sorted(range(len(pairs)), key=lambda place: self.writes[place].ended)
        self._ends_s = [self.end_s[place] for place in places]
        self._highest = list(accumulate(places, max, initial=-1))

    def last_before(self, time_s: float) -> int:
        """Return the index of the highest seq that was acknowledged before that time, or -1."""
        return self._highest[bisect_left(self._ends_s, time_s)]


def check(
    history: History,
    *,
    bound_ms: float | None = None,
    bound_versions: int | None = None,
    clock_error_ms: float = 0.0,
) -> Verdict:
    """Check the bounded reads. Raises `MalformedHistory` if a read has no bound."""
    vectors = VersionVectors(history.operations)
    reads = [op for op in history.operations if is_read(op) and op.outcome == "ok"]
    if any(op.level == "bounded" for op in reads):
        reads = [op for op in reads if op.level == "bounded"]
    writes, unnamed = _acknowledged(history, vectors)
    found: list[Anomaly] = []
    blind = 0
    for op in reads:
        ms, versions = _bound(op, bound_ms, bound_versions)
        seen = vectors.seen(op)
        if seen is None or op.key in unnamed:
            blind += 1
            continue
        excused = _unreachable(op)
        known = {a: one for a, one in writes.get(op.key, {}).items() if a not in excused}
        start_s = history.seconds(op.start)
        if ms is not None:
            found += _too_old(op, seen, known, start_s - (ms + clock_error_ms) / 1000, ms)
        if versions is not None:
            found += _too_many(op, seen, known, start_s - clock_error_ms / 1000, versions)
    doubts = [f"{blind} reads do not show which writes they saw: record versions"] if blind else []
    return evaluated("staleness", len(reads), found, history=history, unknown=doubts)


def _unreachable(op: Operation) -> list[Actor]:
    actors = as_dict(op.value).get("unreachable", [])
    if not is_list(actors):
        raise malformed(op, f'"unreachable" must be a list of actors: {actors!r:.60}')
    return actors


def _bound(
    op: Operation, bound_ms: float | None, bound_versions: int | None
) -> tuple[float | None, int | None]:
    if is_dict(own := op.value):
        wanted = 'the bound of a read is {"ms": ..., "versions": ...} of numbers'
        bound_ms = number(op, own.get("ms", bound_ms), wanted)
        own_versions = number(op, own.get("versions", bound_versions), wanted)
        bound_versions = None if own_versions is None else int(own_versions)
    if bound_ms is None and bound_versions is None:
        raise malformed(
            op,
            "this read has no bound: give --bound-ms or --bound-versions, or record "
            '{"ms": ..., "versions": ...} as its value',
        )
    return bound_ms, bound_versions


def _acknowledged(
    history: History, vectors: VersionVectors
) -> tuple[dict[Key, dict[Actor, _Acknowledged]], set[Key]]:
    """Return the acknowledged writes by key and actor, and the keys with unversioned writes."""
    named: dict[Key, dict[Actor, list[tuple[int, Operation]]]] = {}
    unnamed: set[Key] = set()
    for op in history.operations:
        if op.outcome != "ok" or not is_write(op):
            continue
        name = vectors.name(op)
        if not name:
            unnamed.add(op.key)
            continue
        for actor, seq in name.items():
            named.setdefault(op.key, {}).setdefault(actor, []).append((seq, op))
    built = {
        key: {actor: _Acknowledged(history, pairs) for actor, pairs in actors.items()}
        for key, actors in named.items()
    }
    return built, unnamed


def _too_old(
    op: Operation,
    seen: Versions,
    known: dict[Actor, _Acknowledged],
    before_s: float,
    ms: float,
) -> list[Anomaly]:
    for actor, writes in known.items():
        place = writes.last_before(before_s)
        if place >= 0 and writes.seqs[place] > seen.get(actor, 0):
            missed = writes.writes[place]
            text = f"{op} lacks {missed}, acknowledged more than {ms:g} ms before it began"
            return [Anomaly("too-old", text, (missed, op))]
    return []


def _too_many(
    op: Operation,
    seen: Versions,
    known: dict[Actor, _Acknowledged],
    before_s: float,
    versions: int,
) -> list[Anomaly]:
    """Return an anomaly if the read lacks more than `versions` acknowledged writes."""
    lacked: dict[int, Operation] = {}
    for actor, writes in known.items():
        first = bisect_right(writes.seqs, seen.get(actor, 0))
        for place in range(first, writes.last_before(before_s) + 1):
            missed = writes.writes[place]
            if missed.ended >= op.invoked or writes.end_s[place] >= before_s:
                continue
            lacked[missed.id] = missed
            if len(lacked) > versions:
                text = f"{op} lags more than {versions} acknowledged versions behind"
                return [Anomaly("too-many-versions", text, (*lacked.values(), op))]
    return []
