"""Counts the situations that a test reaches, and checks that its deploys are invisible."""

from __future__ import annotations

from quorate.chaos.application.call_observer import Call
from quorate.chaos.patches import Change
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.routine.workload import Ledger
from quorate.chaos.virtual.threshold_faults import holdings
from quorate.core.coordination.leases import REVOKED, STOPPED, STOPPING, Lease
from quorate.core.errors import BreakerOpen, LockLost, Overloaded, Stopped, Timeout, Unavailable
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.model.lifecycle import LifecycleEvent


class SituationCounter:
    """Observes one test, and counts the situations of `coverage.OF_APPLICATIONS`.

    Args:
        cluster: The cluster under test.
        has_faults: Whether the test asks for any fault but deploys.
    """

    def __init__(self, cluster: VirtualCluster, *, has_faults: bool) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self.has_faults = has_faults
        self._ledger = Ledger(cluster.world)
        self._lost_agents: dict[str, object] = {}
        """The host on which each agent was lost, until the agent is active again."""

    @property
    def _is_routine(self) -> bool:
        """Whether nothing but deploys has disturbed the cluster."""
        return not (self.has_faults or self._world.coverage["a crash"])

    @property
    def _is_checked(self) -> bool:
        """Whether a deploy has begun, and must be invisible."""
        return self._is_routine and "a deploy" in self._world.coverage

    def changes(self) -> list[Change]:
        """Return the patches to apply while the test runs."""
        become_lost, become = Lease.become_lost, Activation.become
        world, lost_on = self._world, self._lost_agents

        def lost(lease: Lease) -> None:
            is_given_up = lease.lost in (REVOKED, STOPPING, STOPPED)
            for machine in () if is_given_up else world.serving():
                for kind, _, held in holdings(machine.live_host, lease):
                    if held is lease:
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
            self._ledger.begin(call.work_id, is_checked=self._is_checked)

    def on_end(self, call: Call) -> None:
        """Count a call that failed. Under deploys alone, one with time to wait must not fail."""
        error = call.error_class or BaseException
        if call.role == "work":
            # Work may start again after an error or the application's own cancellation. So may a
            # job that has ended, because a later job can have the same ID.
            is_undisturbed = self._is_routine and call.host not in self._cluster.nemesis.spared[1:]
            if issubclass(error, Exception) or (
                is_undisturbed and (call.error_class or not call.run)
            ):
                self._ledger.started.discard(call.work_id)
            return
        if error is LockLost and call.text.startswith("lock"):  # before the lease's listeners knew
            self._world.reached("a lost lock")
        # These are caused by the application: by its load, an old handle, or a lock that is held.
        is_own = issubclass(error, Overloaded | BreakerOpen | Stopped)
        if is_own or not issubclass(error, Unavailable) or (error, call.role) == (Timeout, "other"):
            return
        self._world.reached("a failed call")
        host = self._cluster.hosts.get(call.host)
        if not host or len(host.configuration.voters) < 3:  # no deploy of fewer is invisible
            return
        met_deploy = self._world.now - call.timeout_s <= self._cluster.deployed_at
        if self._is_checked and met_deploy and call.timeout_s >= host.settings.timeout_s:
            self._world.find(f"{call.text} failed under deploys alone: {error.__name__}")
