"""This host's view of the hosts on which agents can be placed.

It combines the Raft group's host rows and counts, the hosts' load reports and the local connection
state, and passes them to `find`. Views are rebuilt after a change, but at most every `LOADS_S`
for load changes. A choice is counted immediately, before the group applies it.
"""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any, Final

from quorate.core.machine.records import AgentRecord
from quorate.hosts.agents.directory.hosts import AgentHosts, HostRow
from quorate.hosts.agents.model.classes import BUILT_IN
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.placement.counts import Counts
from quorate.hosts.agents.placement.host_views import HostView
from quorate.hosts.agents.placement.load import LoadMeter
from quorate.hosts.agents.placement.occupancy import Occupancy, demand_of
from quorate.hosts.agents.placement.requirements import Requirements
from quorate.hosts.agents.placement.selection import HostPool, no_room

LOADS_S: Final = 0.25


@dataclass(eq=False, repr=False)
class Candidates:
    """The hosts that an agent can be placed on."""

    context: AgentContext
    agent_hosts: AgentHosts
    occupancy: Occupancy
    meter: LoadMeter

    def __post_init__(self) -> None:
        self._now = self.context.group.clock.monotonic
        self._pool = HostPool(())
        self._made_of = -1
        self._made_at = float("-inf")
        self._leases: tuple[int, ...] = ()
        self._dirty = False
        self.choices = 0

    # --- hosts ------------------------------------------------------------------------------------

    def on_peer(self) -> None:
        """Invalidate the views because a host connected or disconnected."""
        self._made_of = -1

    def on_load(self) -> None:
        """Note that a host's load changed."""
        self._dirty = True

    def pool(self) -> HostPool:
        """Return the current views of the hosts."""
        version = self.agent_hosts.changes
        if version != self._made_of or (self._dirty and self._now() - self._made_at >= LOADS_S):
            self._pool = HostPool(map(self._view, self.agent_hosts.rows.values()))
            self._leases = tuple(one.lease for one in self._pool.hosts)
            self._made_of = version
            self._made_at = self._now()
            self._dirty = False
        return self._pool

    def _view(self, row: HostRow) -> HostView:
        own = row.id == self.context.host_id
        return HostView(
            row.id,
            row.lease,
            row.labels,
            {**self.meter.capacity(row.id), **row.capacity},
            row.classes,
            self.meter.load(row.id),
            row.draining,
            self.context.reaches(row.id),
            0.0 if own else self.context.rtt_s(row.id),
        )

    def snapshot(self) -> tuple[HostPool, Counts]:
        """Return the current hosts and placement counts. Do not modify either."""
        pool = self.pool()
        return pool, self.occupancy.refresh(self._leases)

    def where(self, name: str) -> str:
        """Return the host of an agent, or "" if it has none."""
        record = self.context.group.machine.agent(name)
        return "" if record is None else record.host

    def others(self) -> list[HostView]:
        """Return the other hosts that take agents and can be reached."""
        me = self.context.host_id
        return [v for v in self.pool().views if v.reachable and not v.draining and v.id != me]

    def others_run_all_classes(self) -> bool:
        """Return whether `others` can run every class of agent that this host can."""
        own = self.agent_hosts.rows.get(self.context.host_id)
        kinds = {kind for view in self.others() for kind in view.classes}
        return own is not None and kinds.issuperset(own.classes)

    # --- choosing ---------------------------------------------------------------------------------

    def choose(self, name: str, demand: Requirements, without: Collection[str] = ()) -> HostView:
        """Choose a host for an agent, and count the agent there. Raises `ClusterAtCapacity`."""
        if (found := self.find(name, demand, without)) is None:
            raise no_room(name, demand, *self.snapshot(), without)
        return found

    def find(
        self, name: str, demand: Requirements, without: Collection[str] = ()
    ) -> HostView | None:
        """Like `choose`, but return None if no host has room."""
        pool, counts = self.snapshot()
        found = pool.find(name, demand, counts, where=self.where, without=without)
        if found is not None:
            self.occupancy.expect(name, found.lease, demand)
            self.choices += 1
        return found

    def choose_for(self, record: AgentRecord) -> HostView:
        """Choose a host other than the agent's current one. Raises `ClusterAtCapacity`."""
        return self.choose(record.name, demand_of(record), (record.host,))

    # --- reporting --------------------------------------------------------------------------------

    def hosts(self) -> list[dict[str, Any]]:
        """Describe each host, sorted by ID."""
        pool, counts = self.snapshot()
        return [self._shown(view, counts) for view in pool.views]

    def _shown(self, view: HostView, counts: Counts) -> dict[str, Any]:
        load = self.meter.load(view.id)
        report = self.meter.report(view.id)
        return {
            "id": view.id,
            "lease": view.lease,
            "labels": dict(view.labels),
            "capacity": dict(view.capacity),
            "classes": {kind: n for kind, n in view.classes.items() if kind != BUILT_IN},
            "draining": view.draining,
            "reachable": view.reachable,
            "agents": counts.agents[view.lease],
            "reserved": dict(counts.reserved.get(view.lease, {})),
            "cpu": None if load is None else round(load.cpu, 3),
            "memory": None if load is None else round(load.memory, 3),
            "lag_s": None if load is None else round(load.lag_s, 4),
            "process_mb": None if report is None else report.process_mb,
            "load_age_s": None if load is None else round(load.age_s, 2),
            "rtt_s": view.rtt_s,
            "weight": view.weight,
        }
