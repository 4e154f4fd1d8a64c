"""Counts the situations that a test reaches, and checks that its deploys are invisible."""

from __future__ import annotations

from quorate.chaos.application.call_observer import Call
from quorate.chaos.patches import Change
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.routine.workload import Ledger
from quorate.chaos.virtual.thresholds import holdings
from quorate.core.errors import BreakerOpen, Overloaded, Stopped, Timeout, Unavailable
from quorate.core.group.leases import REVOKED, STOPPED, Lease
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.model.lifecycle import LifecycleEvent


class Situations:
    """Observes one test, and counts the situations of `coverage.OF_APPLICATIONS`.

    Args:
        cluster: The cluster under test.
        has_faults: Whether the test asks for any fault but deploys.
    """

    def __init__(self, cluster: VirtualCluster, *, has_faults: bool) -> None:
        self._cluster, self._world = cluster, cluster.world
        self.has_faults = has_faults
        self._ledger = Ledger(cluster.world)
        self._lost_agents: dict[str, object] = {}
        """The host on which each agent was lost, until the agent is active again."""

    @property
    def _is_routine(self) -> bool:
        """Whether a deploy has begun, and nothing else has disturbed the cluster."""
        reached = self._world.coverage
        return bool(reached["a deploy"]) and not (self.has_faults or reached["a crash"])

    def changes(self) -> list[Change]:
        """Return the patches to apply while the test runs."""
        become_lost, become = Lease.become_lost, Activation.become
        world, lost_on = self._world, self._lost_agents

        def lost(lease: Lease) -> None:
            for machine in world.serving() if lease.lost not in (REVOKED, STOPPED) else ():
                for kind, _ in holdings(machine.live_host).get(lease, ()):
                    world.reached(f"a lost {kind}")
            become_lost(lease)

        def became(activation: Activation, event: LifecycleEvent) -> None:
            host = activation.host_id
            if event is LifecycleEvent.IDLE:
                world.reached("a passivation")
            elif event is LifecycleEvent.LOST:
                lost_on[activation.name] = host
            elif event is LifecycleEvent.STARTED and lost_on.pop(activation.name, host) != host:
                world.reached("a failover")
            become(activation, event)

        return [(Lease, "become_lost", lost), (Activation, "become", became)]

    def on_begin(self, call: Call) -> None:
        """Count a step or a job that starts again. Under deploys alone, that is a violation."""
        if call.is_replayed:
            self._world.reached("a replayed run")
        if call.work_id in self._ledger.started:
            self._world.reached("a repeated step" if call.run else "a repeated job")
        if call.work_id:
            self._ledger.begin(call.work_id, is_checked=self._is_routine)

    def on_end(self, call: Call) -> None:
        """Count a call that failed. Under deploys alone, one with time to wait must not fail."""
        error = call.error_class
        if error is None:
            return
        if call.role == "work":
            # Only an attempt that a deploy has interrupted must not be repeated.
            is_replaced = call.host in self._cluster.nemesis.spared[1:] and not call.only_waits()
            if issubclass(error, Exception) or (self._is_routine and not is_replaced):
                self._ledger.started.discard(call.work_id)
            return
        # These are caused by the application: by its load, an old handle, or a lock that is held.
        is_own = issubclass(error, Overloaded | BreakerOpen | Stopped)
        if is_own or not issubclass(error, Unavailable) or (error, call.role) == (Timeout, "other"):
            return
        self._world.reached("a failed call")
        host = self._cluster.hosts.get(call.host)
        if self._is_routine and host and call.timeout_s >= host.settings.timeout_s:
            self._world.find(f"{call.text} failed under deploys alone: {error.__name__}")
