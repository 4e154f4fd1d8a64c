"""Builds the placement components of one host, and dispatches events to them.

Every host places the agents that are started through it, and reports its load. Only the leader
places agents in a failover and rebalances them.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from quorate.hosts.agents.model.context import LoadSample, Probe
from quorate.hosts.agents.placement.balancer import Balancer, MoveAgent
from quorate.hosts.agents.placement.candidates import Candidates
from quorate.hosts.agents.placement.failover import FailoverPlacer
from quorate.hosts.agents.placement.load import LoadMeter
from quorate.hosts.agents.placement.occupancy import Occupancy
from quorate.hosts.agents.placement.requirements import Requirements

if TYPE_CHECKING:
    from quorate.core.group.agent_commands import Bindings
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activations import Activations
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.directory.hosts import AgentHosts
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.start_spec import Spec
    from quorate.hosts.agents.placement.host_views import HostView

SWEEP_BEATS: Final = 25
LOG_AFTER_S: Final = 5.0
"""A class that is missing for a shorter time is probably on a host that is restarting."""
FORGET_AFTER_S: Final = 30.0
"""Longer than the placer's backoff: a class that was not reported for this long had come back."""


def nothing_measured() -> LoadSample:
    """Return an idle reading, for the simulator."""
    return LoadSample(0.0, 0.0, 0.0, 0.0, 0.0, 1)


class Placement:
    """The placement of one host. `move(name, to)` moves an agent, and `probe` measures the load."""

    def __init__(
        self,
        context: AgentContext,
        bindings: Bindings,
        hosts: AgentHosts,
        activations: Activations,
        *,
        move: MoveAgent,
        probe: Probe = nothing_measured,
    ) -> None:
        group = context.group
        self._beats = 0
        self.meter = LoadMeter(context, probe, lambda: self.candidates.on_load())
        self.occupancy = Occupancy(
            lambda: group.machine, clock=group.clock, scheduler=group.scheduler
        )
        self.candidates = Candidates(context, hosts, self.occupancy, self.meter)
        self.failover = FailoverPlacer(context, bindings, self.candidates, activations.classes)
        self.failover.on_unplaced = MissingClasses(context, hosts).on_unplaced
        self.balancer = Balancer(group, self.candidates, self.failover, activations.live, move=move)

    # --- lifecycle and events ---------------------------------------------------------------------

    def start(self) -> None:
        self.meter.start()
        self.occupancy.start()
        self.balancer.start()
        self.failover.on_leader()

    def stop(self) -> None:
        for part in (self.meter, self.occupancy, self.failover, self.balancer):
            part.stop()

    async def wait_stopped(self) -> None:
        await self.failover.wait_stopped()
        await self.balancer.wait_stopped()

    def on_beat(self) -> None:
        """Do the periodic work. Called a few times a second."""
        self._beats += 1
        self.failover.on_leader()
        if self._beats % SWEEP_BEATS == 0:
            self.occupancy.sweep()
            self.failover.on_time()

    def on_applied(self, changes: Sequence[Change]) -> None:
        self.occupancy.on_changes(changes)
        self.failover.on_changes(changes)

    def on_hosts(self) -> None:
        self.failover.check()

    def on_snapshot_installed(self) -> None:
        self.occupancy.start()
        self.failover.check()

    def on_leader(self) -> None:
        self.failover.on_leader()

    def on_peer(self, peer: str, *, up: bool) -> None:
        self.candidates.on_peer()
        self.failover.on_peer(peer, up=up)

    def on_message(self, peer: str, message: dict[str, Any]) -> None:
        """Handle another host's load report. Raises `ProtocolError`."""
        self.meter.on_message(peer, message)

    # --- calls from `start` -----------------------------------------------------------------------

    def choose(self, name: str, spec: Spec) -> HostView:
        """Choose the host for a new agent, and count it there. Raises `ClusterAtCapacity`."""
        return self.candidates.choose(name, Requirements.from_plain(spec.demand))

    def statistics(self) -> dict[str, Any]:
        return {
            "load": self.meter.statistics(),
            "choices_total": self.candidates.choices,
            "ledger": self.occupancy.statistics(),
            "placer": self.failover.statistics(),
            "balancer": self.balancer.statistics(),
        }


class MissingClasses:
    """Warns once for each period in which a class is missing. The leader's placer feeds it."""

    def __init__(self, context: AgentContext, hosts: AgentHosts) -> None:
        self._context = context
        self._hosts = hosts
        self._seen: dict[str, tuple[float, float]] = {}
        """Kind -> when it was first and last found missing."""

    def on_unplaced(self, record: AgentRecord) -> None:
        """Note an agent for which no host was found."""
        reason = self._hosts.missing_class(record)
        if not reason:
            return
        now = self._context.group.clock.monotonic()
        first, last = self._seen.get(record.kind, (now, now))
        if now - last > FORGET_AFTER_S:
            first = last = now
        self._seen[record.kind] = first, now
        if last < first + LOG_AFTER_S <= now:
            self._context.on_problem(
                f"agents such as {record.name!r} cannot run, and their open runs wait: {reason}"
            )
