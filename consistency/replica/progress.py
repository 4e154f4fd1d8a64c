"""Tracks which updates this host and its peers have, and computes the stable vector.

`seen` covers the updates in memory and `applied` those on disk, and both only grow. An update is
stable once every owner has it on disk and no older update can still arrive. A peer's report
therefore counts only after this host has all updates that the peer had made by then (causal
stability; Baquero, Almeida, Shoker 2017, "Pure operation-based replicated data types").
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from quorate.consistency.replica.states import BESIDE_LOGS, GROUP, Vector, joined
from quorate.consistency.versions.vectors import beyond, covers, meet


@dataclass(slots=True)
class Report:
    """A peer's last report: its ring epoch, applied vector and own latest sequence numbers."""

    epoch: int
    vector: Vector
    heads: Vector
    earlier: Report | None = None
    """An older report that this one continues. It counts while this host lacks `heads`."""
    strong_index: int = 0
    """How far the peer had applied the group's log."""

    def continues(self, older: Report) -> bool:
        """Return whether the peer has only made progress since `older`, in the same ring."""
        has_same_actors = self.epoch == older.epoch and self.heads.keys() == older.heads.keys()
        return has_same_actors and joined(older.vector, self.vector) == self.vector


@dataclass(slots=True)
class ReplicationProgress:
    """The replication progress of one host. `actors` maps every known actor to its host."""

    seen: Vector = field(default_factory=dict)
    applied: Vector = field(default_factory=dict)
    actors: dict[int, str] = field(default_factory=dict)
    reports: dict[str, Report] = field(default_factory=dict)
    newest_epoch: int = 0
    """The newest ring that any peer has reported."""
    waiting: deque[tuple[int, int, int]] = field(default_factory=deque)
    """(commit group, actor, seq): applied once the group is synced."""
    ahead: Vector = field(default_factory=dict)
    """The highest sequence numbers that arrived out of order, in key states or in a rescan, or
    that an update depends on."""
    strong_index: Callable[[], int] = int
    """Returns how far this host has applied the group's log."""

    def saw_ahead(self, vector: Mapping[int, int]) -> None:
        """Record that the last updates of `vector` arrived, perhaps without those before them."""
        for actor, seq in vector.items():
            known = max(self.seen.get(actor, 0), self.ahead.get(actor, 0))
            if seq > known and GROUP < actor < BESIDE_LOGS:
                self.ahead[actor] = seq

    def still_ahead(self) -> Vector:
        """Return `ahead` without the entries that `applied` has caught up with."""
        self.ahead = beyond(self.ahead, self.applied)
        return self.ahead

    def highest(self) -> Vector:
        """Return the highest sequence number of each actor that this host has any trace of."""
        return dict(joined(self.seen, self.ahead))

    def saw(self, actor: int, seq: int, group: int) -> None:
        """Record that `actor`'s updates up to `seq` are in memory and in commit group `group`."""
        if seq > self.seen.get(actor, 0):
            self.seen[actor] = seq
            self.waiting.append((group, actor, seq))

    def on_synced(self, group: int) -> Vector:
        """Advance `applied` after a commit group was synced, and return the changed entries."""
        moved: Vector = {}
        while self.waiting and self.waiting[0][0] <= group:
            _, actor, seq = self.waiting.popleft()
            if seq > self.applied.get(actor, 0):
                self.applied[actor] = moved[actor] = seq
        return moved

    def _has_caught_up(self, report: Report) -> bool:
        """Whether this host has the peer's updates, and the strong writes that they may delete."""
        return covers(self.applied, report.heads) and self.strong_index() >= report.strong_index

    def on_report(self, host: str, report: Report) -> None:
        """Replace a peer's report.

        Under constant writes a slow disk never covers the latest one. Two older reports therefore
        stay: one that is covered, and the next one to wait for.
        """
        last = self.reports.get(host)
        if last is not None and report.continues(last):
            awaited = last.earlier
            if awaited is not None and not self._has_caught_up(awaited):
                report.earlier = awaited
            else:
                report.earlier = last
                if awaited is not None:
                    awaited.earlier = None
        self.reports[host] = report

    def orphans(self, own: Iterable[int]) -> Vector:
        """Return this host's progress for the actors that no member claims as its own.

        Any host that has such updates reports them in place of the lost data folder.
        """
        alive = set(own).union(*(report.heads for report in self.reports.values()))
        return {actor: seq for actor, seq in self.applied.items() if actor not in alive}

    def buried(self, own: Iterable[int], others: Iterable[str], epoch: int) -> Vector:
        """See `StoreReplica.buried`."""
        # Reads of a key wait for every update that it names, and `ahead` may never arrive.
        alive = set(own)
        highest = joined(self.applied, self.ahead)
        for host in others:
            report = self.reports.get(host)
            if report is None or report.epoch != epoch:
                return {}
            alive.update(report.heads)
            highest = joined(highest, report.vector)
        lacking = beyond(highest, self.applied)
        return {actor: seq for actor, seq in lacking.items() if actor not in alive}

    def stable(self, host_id: str, hosts: Iterable[str], epoch: int) -> Vector:
        """Return the vector that all `hosts` have, or {} unless all reported under this epoch."""
        vectors: list[Vector] = []
        for host in hosts:
            if host == host_id:
                vectors.append(self.applied)
            else:
                report = self.reports.get(host)
                while report is not None and not self._has_caught_up(report):
                    report = report.earlier
                if report is None or report.epoch != epoch:
                    return {}
                vectors.append(report.vector)
        return meet(vectors)
