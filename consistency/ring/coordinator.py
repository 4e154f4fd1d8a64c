"""Decides the next ring, on the Raft leader.

`decide` is a pure function. The caller writes its proposal by compare-and-set, so only one of two
competing coordinators succeeds. No new move starts while keys are moving. A coordinator without a
quorum never declares a host dead.

    no ring                              -> the members
    moving, all hosts ready              -> the same hosts, stable
    moving, a host dead or leaving       -> without it; keys still move away from the same `before`
    moving, all hosts removed            -> the members; keys still move away from the same `before`
    stable, a host removed or dead       -> without it, moving
    stable, a host asks to leave         -> without it, moving
    stable, a member present, not in it  -> with it, moving
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.consistency.ring.placement import HOSTS_MAX_HOSTS, Ring
from quorate.consistency.ring.ports import HostReport
from quorate.core.system.clock import Clock


@dataclass(frozen=True, slots=True)
class CoordinatorConfig:
    """The timeouts of the coordinator.

    Attributes:
        dead_after_s: A host that is silent for this long loses its keys.
        present_s: A member may join the ring if it was heard within this time.
        pause_s: A longer pause of the coordinator itself does not count as other hosts' silence.
    """

    dead_after_s: float = 60.0
    present_s: float = 5.0
    pause_s: float = 3.0


class View(NamedTuple):
    """The input of `decide`."""

    ring: Ring | None
    members: frozenset[str]
    """Voters and learners of the group."""
    absent_s: Mapping[str, float]
    """How long each member has not been heard."""
    ready: frozenset[str]
    """The hosts that have all shards that they gained under the current ring."""
    leaving: frozenset[str]
    quorum: bool
    """Whether this coordinator is the leader and has a quorum."""
    silent: frozenset[str] = frozenset()
    """The members that have not reported to this leader. They cannot join, but are not dead."""


class Proposal(NamedTuple):
    ring: Ring
    why: str


def decide(view: View, config: CoordinatorConfig) -> Proposal | None:
    """The next ring; None when the present one stays. See the table above."""
    ring = view.ring
    if not view.quorum:
        return None
    if ring is None:
        hosts = sorted(view.members - view.leaving)[:HOSTS_MAX_HOSTS]
        return Proposal(Ring.of(1, hosts), "the first ring") if hosts else None
    if ring.is_moving:
        return _moving(view, ring, config)
    if departure := next(_departures(view, ring, config), None):
        _, rest, why = departure
        return Proposal(Ring.of(ring.epoch + 1, rest, ring.hosts), why)
    if joiners := _joiners(view, ring, config):
        hosts = [*ring.hosts, *joiners]
        why = f"{', '.join(joiners)} came"
        return Proposal(Ring.of(ring.epoch + 1, hosts, ring.hosts), why)
    return None


def _moving(view: View, ring: Ring, config: CoordinatorConfig) -> Proposal | None:
    if view.ready >= set(ring.hosts):
        return Proposal(Ring.of(ring.epoch + 1, ring.hosts), "all hosts have what they gained")
    for host, rest, why in _departures(view, ring, config):
        if host not in view.ready:
            # All keys are still with the owners under `before`: move away from the same hosts.
            return Proposal(Ring.of(ring.epoch + 1, rest, ring.before), why)
    if view.members.isdisjoint(ring.hosts) and (joiners := _joiners(view, ring, config)):
        return Proposal(Ring.of(ring.epoch + 1, joiners, ring.before), "all owners were removed")
    return None


def _joiners(view: View, ring: Ring, config: CoordinatorConfig) -> list[str]:
    """Return the members that are present and should be added to the ring."""
    within_s = min(config.present_s, config.dead_after_s)
    candidates = view.members - view.leaving - view.silent - set(ring.hosts)
    present = [host for host in candidates if view.absent_s.get(host, within_s) < within_s]
    return sorted(present)[: HOSTS_MAX_HOSTS - len(ring.hosts)]


def _goers(view: View, ring: Ring, config: CoordinatorConfig) -> list[tuple[str, str]]:
    """List the hosts to remove, with reasons: removed members, then dead, then leaving."""
    removed = [(h, "is no longer a member") for h in ring.hosts if h not in view.members]
    absent = sorted(
        (-seconds, host)
        for host in ring.hosts
        if host in view.members and (seconds := view.absent_s.get(host, 0.0)) >= config.dead_after_s
    )
    dead = [(host, f"was not heard for {-seconds:.0f} s") for seconds, host in absent]
    leaving = [(host, "leaves") for host in ring.hosts if host in view.leaving]
    return removed + dead + leaving


def _departures(
    view: View, ring: Ring, config: CoordinatorConfig
) -> Iterator[tuple[str, list[str], str]]:
    """Yield each host that should go and leaves a live owner behind, the other hosts, and why."""
    alive = {host for host in view.members if view.absent_s.get(host, 0.0) < config.dead_after_s}
    for host, why in _goers(view, ring, config):
        rest = [other for other in ring.hosts if other != host]
        if alive.intersection(rest):
            yield host, rest, f"{host} {why}"


@dataclass(slots=True)
class RingCoordinator:
    """Collects the input of `decide`. Every host has one, but only the leader's proposes rings.

    Call `propose` about once a second. It repeats a proposal until `on_ring` delivers the new ring.
    """

    host_id: str
    clock: Clock
    config: CoordinatorConfig = field(default_factory=CoordinatorConfig)
    ring: Ring | None = None
    members: frozenset[str] = frozenset()
    leads: bool = False
    quorum: bool = False
    proposals: int = 0
    why: str = ""
    _heard: dict[str, float] = field(default_factory=dict)
    _reports: dict[str, HostReport] = field(default_factory=dict)
    _holders: dict[str, Sequence[Sequence[str]]] = field(default_factory=dict)
    _checked_at: float = 0.0

    def on_leader(self, leads: bool) -> None:
        """Handle a change of leadership. A new leader measures all silences from now."""
        if leads and not self.leads:
            self._heard.clear()
            self._reports.clear()
            self._holders.clear()
        self.leads = leads

    def on_heard(self, host: str) -> None:
        """Record that a message from `host` has arrived."""
        self._heard[host] = self.clock.monotonic()

    def on_report(
        self, host: str, report: HostReport, holders: Sequence[Sequence[str]] = ()
    ) -> None:
        """Record a host's status report, and its `Rebalancer.absent_holders`."""
        self.on_heard(host)
        self._reports[host] = report
        self._holders[host] = holders

    def has_report(self, host: str) -> bool:
        """Return whether a host has reported to this leader."""
        return host in self._holders

    def depends_on(self, host: str) -> bool:
        """Return whether `host` is the last member with a shard that moved on without its data."""
        return any(
            [holder for holder in holders if holder in self.members] == [host]
            for member in self.members - {host}
            for holders in self._holders.get(member, ())
        )

    def propose(self) -> Proposal | None:
        """Return the ring to write now, if any."""
        now = self.clock.monotonic()
        away_s = now - self._checked_at
        if away_s > self.config.pause_s:  # this host was paused, so it could not hear the others
            self._heard = {host: at + away_s for host, at in self._heard.items()}
        self._checked_at = now
        if (proposal := decide(self.view(), self.config)) is not None:
            self.proposals += 1
            self.why = proposal.why
        return proposal

    def view(self) -> View:
        now = self.clock.monotonic()
        self._heard = {host: self._heard.get(host, now) for host in self.members}
        self._heard[self.host_id] = now
        epoch = self.ring.epoch if self.ring else 0
        reports = {h: r for h, r in self._reports.items() if h in self.members}
        absent = {h: max(0.0, now - self._heard[h]) for h in self.members}
        return View(
            ring=self.ring,
            members=self.members,
            absent_s=absent,
            ready=frozenset(h for h, r in reports.items() if r.ready and r.epoch == epoch),
            leaving=frozenset(h for h, r in reports.items() if r.leaving),
            quorum=self.leads and self.quorum,
            silent=self.members - reports.keys() - {self.host_id},
        )

    def statistics(self) -> dict[str, object]:
        return {
            "leads": self.leads,
            "quorum": self.quorum,
            "proposals": self.proposals,
            "why": self.why,
            "absent_s": dict(self.view().absent_s),
        }
