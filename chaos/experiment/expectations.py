"""Evaluates the expectations of an experiment against what its run recorded.

A host is excused while it is down or paused. For operations that need a majority, it is also
excused while it cannot reach one, or reaches one only over narrow links. A host whose disk is slow
or stalled is excused too. Nobody is excused while that would leave no host to serve the operations,
or if the expectation names its hosts. An expectation with nothing to check is unknown.
"""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Final

from quorate.chaos.experiment.agent_loader import user_function
from quorate.chaos.experiment.coordination_checks import Finding, check_coordination
from quorate.chaos.experiment.model import ABOUT_RECORDS, Expectation, Experiment, client_operations
from quorate.chaos.experiment.module_state import Variable
from quorate.chaos.experiment.parse_expectations import STOP_MIN_S, concerns, interval_s
from quorate.chaos.experiment.user_checks import agent_calls, check
from quorate.chaos.process.records import read_records
from quorate.chaos.report import units
from quorate.chaos.report.fault_spans import Fault, Frame, film
from quorate.chaos.report.outages import OUTAGE_MIN_S, Outage, Period, measure
from quorate.chaos.report.run_data import Call, RunData
from quorate.consistency.check.verdict import Verdict
from quorate.core.structures.histogram import percentile

ERROR_CHARS_MAX: Final = 200
WITHOUT_MAJORITY: Final = ("eventual", "crdt", "local")
"""The levels that the minority side of a partition must serve too."""
CHECKED: Final = {
    "no-lost-writes": ("durability", "lost-write", "all {} acknowledged writes are accounted for"),
    "converges": ("durability", "diverged", "all hosts have the same data after {} writes"),
    "linearizable": ("register", None, "{} strong reads agree with one order of the writes"),
}
"""Expectations that a checker decides: its model, the anomaly that counts, and the reason."""
SKIPPED: Final = "skipped"
"""The verdict of an expectation that cannot apply to the cluster. It counts neither way."""


def evaluate(
    experiment: Experiment,
    recorded: RunData,
    verdicts: Sequence[Verdict],
    changed_elsewhere: Collection[Variable] = (),
    folder: Path = Path(),
) -> list[dict[str, str]]:
    """Decide each expectation of an experiment.

    Args:
        experiment: The experiment.
        recorded: Its calls and faults. `recorded.run["timeline"]` has the begin and the end of the
            timeline, on the history's clock.
        verdicts: The verdicts of the checkers, which run whatever the file expects.
        changed_elsewhere: The variables of the user's modules that other processes have changed.
        folder: The folder of the run, which has the program's records.

    Returns:
        The `text`, `verdict` and `reason` of each expectation, in the file's order.
    """
    found: list[dict[str, str]] = []
    for expectation in experiment.expectations:
        if expectation.kind in ABOUT_RECORDS:
            word, reason = _of_records(experiment, expectation, recorded, changed_elsewhere, folder)
        elif expectation.function:
            function = user_function(expectation.function, experiment.path.parent)
            word, reason = check(function, agent_calls(recorded.calls), changed_elsewhere)
        elif expectation.kind == "converges" and len(experiment.hosts) == 1:
            word, reason = SKIPPED, "nothing was examined: one host has no replicas to compare"
        elif expectation.kind in CHECKED:
            word, reason = _checked(expectation, recorded, verdicts)
        else:
            word, reason = _Timing(experiment, expectation, recorded).decide()
        found.append({"text": expectation.text, "verdict": word, "reason": reason})
    return found


def _of_records(
    experiment: Experiment,
    expectation: Expectation,
    recorded: RunData,
    changed_elsewhere: Collection[Variable],
    folder: Path,
) -> Finding:
    try:
        records = read_records(folder, recorded.zero_s)  # each check must examine its own
    except ValueError as error:
        return "unknown", f"the records are incomplete: {error}"
    if not records:
        return "unknown", "nothing was recorded: call `quorate.chaos.record` in the program"
    if expectation.function:
        function = user_function(expectation.function, experiment.path.parent)
        return check(function, records, changed_elsewhere)
    end_s = recorded.run["timeline"][1] - recorded.zero_s
    return check_coordination(expectation, records, recorded.faults, experiment.hosts, end_s)


def never_acknowledged(experiment: Experiment, calls: Sequence[Call]) -> Iterator[str]:
    """Describe each kind of operation of the mix that did not succeed even once, and why."""
    for level, kind in dict.fromkeys((one.level, one.kind) for one in experiment.operations):
        made = [call for call in calls if (call.level, call.f) == (level, kind)]
        if not any(call.outcome == "ok" for call in made):
            yield f"none of {len(made)} {level} {kind}s was acknowledged{_why(made)}"


def _why(calls: Iterable[Call]) -> str:
    """Return the end of a reason that shows the most common error of these calls, if any."""
    errors = Counter(call.operation.error for call in calls if call.operation.error)
    if not errors:
        return ""
    error, count = errors.most_common(1)[0]
    return f"; {count} raised {' '.join(error.split()):.{ERROR_CHARS_MAX}}"


def _checked(expectation: Expectation, recorded: RunData, verdicts: Sequence[Verdict]) -> Finding:
    model, kind, reason = CHECKED[expectation.kind]
    verdict = next((one for one in verdicts if one.model == model), None)
    if verdict is None:
        return "unknown", "the history was not checked"
    if wrong := [one for one in verdict.anomalies if kind in (None, one.kind)]:
        return "broken", wrong[0].text + (f" (and {len(wrong) - 1} more)" if wrong[1:] else "")
    if verdict.verdict != "held":  # a list of other violations may be incomplete
        result = "found other violations" if verdict.anomalies else "was inconclusive"
        return "unknown", "; ".join(verdict.notes) or f"the {model} check {result}"
    done = [call for call in recorded.calls if call.outcome == "ok"]
    if kind is None:
        count = sum(call.level == "linearizable" for call in done)
    else:
        count = sum(call.f in ("write", "insert") for call in done)
    if not count:
        return "unknown", "none of these operations was acknowledged"
    if any(call.f == "call" for call in recorded.calls):
        reason += "; your agents' state is not examined here: see `module:function holds`"
    return "held", reason.format(count)


class _Timing:
    """Decides one expectation about outages or latency. Times are those of `RunData`."""

    def __init__(self, experiment: Experiment, expectation: Expectation, recorded: RunData):
        self._expectation, self._recorded = expectation, recorded
        self._hosts, self._mix = tuple(experiment.hosts), experiment.operations
        self._interval_s = interval_s(expectation, experiment.operations)
        self._begin_s, self._end_s = (t - recorded.zero_s for t in recorded.run["timeline"])
        faults = [_with_last_sync(fault) for fault in recorded.faults]
        self._frames = film(faults, max(recorded.end_s, self._end_s) + 1)
        self._calls: dict[tuple[str, str, str], list[Call]] = {}
        """The calls of each level, kind and host that the expectation is about."""
        for one in experiment.operations:
            for host in one.hosts if concerns(expectation, one) else ():
                if not expectation.hosts or host in expectation.hosts:
                    self._calls[one.level, one.kind, host] = []
        for call in recorded.calls:
            if not call.final and call.start < self._end_s:
                self._calls.get((call.level, call.f, call.host), []).append(call)
        self._excused = {group: self._excused_periods(*group) for group in self._calls}

    def decide(self) -> Finding:
        counted = [
            call
            for group, calls in self._calls.items()
            for call in calls
            if _until(call) > self._begin_s and not _overlaps(call, self._excused[group])
        ]
        if self._expectation.kind == "latency":
            word, reason = self._latency(counted)
        else:
            word, reason = self._availability(counted)
        if word != "held":
            return word, reason + _why(counted)
        for (level, kind, host), calls in self._calls.items():
            if not calls and not self._excused[level, kind, host]:
                return "unknown", f"host {host} made no {level} {kind}"
        faults = [(one.begin, one.lasts_until(self._end_s)) for one in self._recorded.faults]
        if self._expectation.kind == "resumes" and not faults:
            return "unknown", "there was no fault to resume from"
        too_late_s = self._end_s - min(self._expectation.limit_s or STOP_MIN_S, STOP_MIN_S)
        if self._expectation.kind != "latency" and any(
            begin > too_late_s and end >= self._end_s for begin, end in faults
        ):
            return "unknown", "the experiment ended just after a fault began: raise `duration`"
        # A host that is down makes no calls, but its outage shows that it met the fault.
        met = any(_overlaps(call, faults) for call in counted) or any(
            one.recovered and one.start < end and one.end > begin
            for one, _ in self._outages(0.0)
            for begin, end in faults
        )
        if faults and not met:
            return "unknown", "none of these operations met a fault on a host that counts"
        return word, reason

    def _excused_periods(self, level: str, kind: str, host: str) -> list[Period]:
        """Return the periods in which a host does not count, in order."""
        if self._expectation.hosts:
            return []
        issuing = [group[2] for group in self._calls if group[:2] == (level, kind)]
        starts = [call.start for call in self._calls[level, kind, host]]
        found: list[Period] = []
        for frame in self._frames:
            able = [one for one in issuing if self._can_serve(frame, one, level)]
            strict = _narrow_as_cut(frame)
            able = [one for one in able if self._can_serve(strict, one, level)] or able
            if able and host not in able:
                end = frame.end
                if frame.hosts.get(host) == "down":  # its clients start after its process
                    following = bisect_left(starts, end)
                    end = starts[following] if following < len(starts) else end
                found.append((frame.begin, end))
        return found

    def _can_serve(self, frame: Frame, host: str, level: str) -> bool:
        running = [one for one in self._hosts if frame.hosts.get(one) not in ("down", "paused")]
        reached = sum(
            "cut" not in (frame.links.get((host, other)), frame.links.get((other, host)))
            for other in running
        )
        return host not in frame.hosts and (
            level in WITHOUT_MAJORITY or 2 * reached > len(self._hosts)
        )

    def _outages(self, min_s: float) -> Iterator[tuple[Outage, str]]:
        """Yield the parts of all outages that count, each with its description."""
        for group, calls in self._calls.items():
            level, kind, host = group
            outside = [(-math.inf, self._begin_s), *self._excused[group]]
            services = measure(calls, self._recorded.faults, min_s)
            for outage in (one for service in services if service.host for one in service.outages):
                for start, end in _without((outage.start, outage.end), outside):
                    part = replace(outage, start=start, end=end)
                    if start < self._end_s:
                        what = f"{level} {kind}s on host {host}"
                        yield replace(part, recovered=self._recovered(outage, end)), what

    def _recovered(self, outage: Outage, end_s: float) -> bool:
        """Return whether a part of an outage ended without the help of the final heal."""
        if end_s < outage.end:
            return True  # the host was excused from then on
        last_s = self._end_s - OUTAGE_MIN_S
        lasting = any(one.lasts_until(self._end_s) > last_s for one in self._recorded.faults)
        return outage.recovered and not (lasting and end_s > self._end_s)

    def _availability(self, counted: Sequence[Call]) -> Finding:
        limit_s = self._expectation.limit_s or STOP_MIN_S
        min_s = min(limit_s, OUTAGE_MIN_S)
        outages = sorted(self._outages(min_s), key=lambda one: -one[0].seconds)
        if outages and outages[0][0].seconds > limit_s:
            return "broken", self._describe(*outages[0])
        failed = [call for call in counted if call.outcome != "ok" and call.end is not None]
        if failed and self._expectation.kind == "never-stops":
            first = failed[0]
            return "broken", (
                f"{len(failed)} of {len(counted)} calls failed, the first on host {first.host} at "
                f"{self._moment(first.start)}"
            )
        if not any(call.outcome == "ok" for call in counted):
            return "unknown", "none of these operations was acknowledged on a host that counts"
        for outage, what in outages:
            if not outage.recovered and outage.seconds >= min_s:
                return "unknown", f"{self._describe(outage, what)}: raise `duration`"
        if outages and outages[0][0].seconds >= min_s:
            return "held", f"at worst, {self._describe(*outages[0])}"
        seen_s = max(min_s, self._interval_s)
        return "held", f"no outage of {units.seconds(seen_s)} or more in {len(counted)} calls"

    def _latency(self, counted: Sequence[Call]) -> Finding:
        limit_s, wanted = self._expectation.limit_s or 0.0, self._expectation.percentile
        if not counted:
            return "unknown", "none of these operations was issued on a host that counts"
        made = [_acknowledged_at(call) - call.start for call in counted]
        missed = [took_s for group in self._calls for took_s in self._missed(group, limit_s)]
        times = sorted(made + missed)
        fast, failed = bisect_left(times, limit_s), made.count(math.inf)
        reason = (
            f"{fast} of {len(times)} calls ({math.floor(1000 * fast / len(times)) / 10:g}%) did"
        )
        took_s = percentile(times, wanted)
        if took_s < math.inf:
            reason += f"; {wanted:g}% took up to {units.seconds(took_s)}"
        if failed:
            reason += f"; {failed} failed"
        if missed:
            reason += f"; {len(missed)} were due but could not be made"
        return "held" if took_s < limit_s else "broken", reason

    def _missed(self, group: tuple[str, str, str], limit_s: float) -> Iterator[float]:
        """Yield the latency of each call that was due while its client was blocked or down.

        Without these calls, the slowest periods would weigh the least (coordinated omission).
        Each lasts from when it was due until the client's next call ends, and shares its outcome.
        """
        host = group[2]
        for number, operation in enumerate(client_operations(self._mix, host)):
            if (operation.level, operation.kind, host) != group:
                continue
            worker, apart_s = f"{host}/{number}", operation.clients / operation.rate
            calls = [call for call in self._calls[group] if call.worker == worker]
            for last, following in pairwise([None, *calls, None]):
                since = last.start if last else self._begin_s
                # A call that was due just before the end might still have been in time.
                until = following.start if following else self._end_s - limit_s
                ended = _until(following) if following else self._end_s
                # Clients vary their interval, so only a whole further one shows a missed call.
                for step in range(1, int((until - since) / apart_s)):
                    due = since + step * apart_s
                    if not any(due < end and ended >= begin for begin, end in self._excused[group]):
                        yield _acknowledged_at(following) - due

    def _describe(self, outage: Outage, what: str) -> str:
        ending = "" if outage.recovered else ", until the experiment ended"
        length, start = units.seconds(outage.seconds), self._moment(outage.start)
        return f"{what} stopped for {length} from {start}{ending}"

    def _moment(self, time_s: float) -> str:
        return units.moment(max(0.0, time_s - self._begin_s))


def _with_last_sync(fault: Fault) -> Fault:
    """Extend a slow-disk fault, because a sync that is already delayed takes its full time."""
    if fault.end is None:
        return fault
    return replace(fault, end=fault.end + fault.more.get("sync_delay_s", 0.0))


def _narrow_as_cut(frame: Frame) -> Frame:
    narrow = [pair for fault in frame.faults if fault.kind == "narrow" for pair in fault.pairs]
    return replace(frame, links={**frame.links, **dict.fromkeys(narrow, "cut")})


def _until(call: Call) -> float:
    return math.inf if call.end is None else call.end


def _acknowledged_at(call: Call | None) -> float:
    return _until(call) if call and call.outcome == "ok" else math.inf


def _overlaps(call: Call, periods: Sequence[Period]) -> bool:
    return any(call.start < end and _until(call) >= begin for begin, end in periods)


def _without(period: Period, holes: Sequence[Period]) -> Iterator[Period]:
    """Yield the parts of a period that lie outside the holes."""
    start, end = period
    for begin, until in sorted(holes):
        if start < min(begin, end):
            yield start, min(begin, end)
        start = max(start, until)
    if start < end:
        yield start, end
