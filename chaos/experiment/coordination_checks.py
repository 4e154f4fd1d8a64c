"""Evaluates the expectations about holders, singletons, shards and configuration.

The evidence is what the program recorded, not what the cluster believes: a dead process holds its
lease for a while, but does no work.
"""

from collections.abc import Collection, Sequence
from itertools import pairwise

from quorate.chaos.experiment.model import Expectation
from quorate.chaos.process.records import Record
from quorate.chaos.report.fault_spans import Fault
from quorate.chaos.report.units import many, seconds
from quorate.consistency.check.verdict import Word

Finding = tuple[Word, str]
"""A verdict and its reason."""


def check_coordination(
    expectation: Expectation,
    records: Sequence[Record],
    faults: Sequence[Fault],
    hosts: Collection[str],
    end_s: float,
) -> Finding:
    """Decide an expectation about the records of one name. The timeline ended at `end_s`."""
    name, limit_s = expectation.name, expectation.limit_s or 0.0
    named = [record for record in records if record.name == name]
    if not named:
        others = ", ".join(sorted({record.name for record in records})) or "nothing"
        return "unknown", f"no process recorded {name!r}; they recorded {others:.200}"
    if expectation.kind == "one-holder":
        return _one_holder(named, faults)
    if expectation.kind == "configuration":
        return _arrivals(named, faults, hosts, limit_s, end_s)
    times: dict[str, list[float]] = {repr(name): [record.time for record in named]}
    if expectation.kind == "shards":
        times = {f"shard {shard}": [] for shard in range(expectation.count)}
        for record in named:
            if (shard := f"shard {record.fields.get('shard')!r}") not in times:
                return "unknown", f"{_by(record)} needs `shard`, from 0 to {expectation.count - 1}"
            times[shard].append(record.time)
    return _gaps(times, faults, limit_s, end_s)


def _by(record: Record) -> str:
    return f"the record of {record.process} at {record.time:.2f} s"


def _one_holder(records: Sequence[Record], faults: Sequence[Fault]) -> Finding:
    """Check that each shard's tokens never fall, and that no two processes share one."""
    newest: dict[str, Record] = {}
    previous_s: dict[tuple[str, str], float] = {}
    holders: set[tuple[str, int]] = set()
    doubt = ""
    for record in records:
        token, shard = record.fields.get("token"), repr(record.fields.get("shard"))
        if type(token) is not int:
            return "unknown", f"{_by(record)} needs `token`, a whole number"
        holders.add((shard, token))
        holder = newest.setdefault(shard, record)
        held = holder.fields["token"]
        since_s = previous_s.get((record.process, shard), float("-inf"))
        previous_s[record.process, shard] = record.time
        if token > held:
            newest[shard] = record
        elif token < held or record.process != holder.process:
            text = f"{_by(record)} has token {token}, after {_by(holder)} with token {held}"
            is_delayed = token < held and any(
                fault.name == "pause"
                and record.process in fault.hosts
                and since_s < fault.lasts_until(record.time)
                and fault.begin < min(record.time, holder.time)
                for fault in faults
            )
            if not is_delayed:
                return "broken", text
            doubt = f"{text}, but the pause may have come between the work and its record"
    if doubt:
        return "unknown", doubt
    return "held", f"{many(len(records), 'record')} of {many(len(holders), 'token')} are in order"


def _gaps(
    times: dict[str, list[float]], faults: Sequence[Fault], limit_s: float, end_s: float
) -> Finding:
    """Check the longest time without a record, up to the end of the timeline."""
    # The program's startup does not count, unless a fault comes first.
    firsts_s = [all_s[0] for all_s in times.values() if all_s]
    begin_s = max(0.0, min([*firsts_s, *(fault.begin for fault in faults), end_s]))
    during = {
        what: [begin_s, *(at_s for at_s in all_s if begin_s < at_s < end_s)]
        for what, all_s in times.items()
    }
    gap_s, since_s, what = max(
        (until - since, since, what)
        for what, moments in during.items()
        for since, until in pairwise([*moments, end_s])
    )
    text = f"{what} had no record for {seconds(gap_s)} from {since_s:.2f} s"
    if gap_s > limit_s:
        return "broken", text
    if not faults:
        return "unknown", "there was no fault to resume from"
    last_fault_s = max(fault.begin for fault in faults)
    for what, moments in during.items():
        if moments[-1] <= last_fault_s:
            return "unknown", f"{what} had no record after the last fault began: raise `duration`"
    return "held", f"at worst, {text}"


def _arrivals(
    records: Sequence[Record],
    faults: Sequence[Fault],
    hosts: Collection[str],
    limit_s: float,
    end_s: float,
) -> Finding:
    """Check that every follower saw each value that was sent, or one that was sent later."""
    sent = [record for record in records if "sent" in record.fields]
    order = {repr(record.fields["sent"]): number for number, record in enumerate(sent)}
    if len(order) < len(sent):
        return "unknown", "a value was `sent` twice, so its arrivals cannot be told apart"
    arrivals: dict[str, list[float]] = {}
    """For each follower, when it had each value that was sent, or a later one."""
    for record in records:
        if "seen" in record.fields:
            times = arrivals.setdefault(record.process, [])
            times += [record.time] * (order.get(repr(record.fields["seen"]), -1) + 1 - len(times))
    if not arrivals.keys().isdisjoint(hosts):  # a host that saw nothing at all must not be missed
        arrivals = {host: [] for host in hosts} | arrivals
    delays: list[float] = []
    for process, times in arrivals.items():
        for number, record in enumerate(sent):
            since_s = record.time
            for fault in faults:  # in order of time
                if process in fault.hosts and fault.begin < since_s + limit_s:
                    since_s = max(since_s, fault.lasts_until(end_s))
            if number < len(times) and times[number] <= since_s + limit_s:
                delays.append(max(0.0, times[number] - since_s))
            elif since_s + limit_s <= end_s:
                return "broken", (
                    f"{process} had not seen {record.fields['sent']!r:.80} at "
                    f"{since_s + limit_s:.2f} s, which was sent at {record.time:.2f} s"
                )
    if not delays:
        return "unknown", "no value was recorded as `sent`, and then as `seen`"
    slowest = f"the slowest of {many(len(delays), 'arrival')} took {seconds(max(delays))}"
    return "held", f"{slowest}; only {', '.join(sorted(arrivals))} recorded `seen`"
