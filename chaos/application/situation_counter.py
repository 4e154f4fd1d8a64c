"""Counts the situations that a test reaches, and checks that its deploys are invisible."""

from collections.abc import Callable
from functools import partial

from quorate.chaos.application.call_observer import Call
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.coordination.leases import REVOKED, STOPPED, STOPPING
from quorate.core.errors import BreakerOpen, LockLost, Overloaded, Stopped, Timeout, Unavailable
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.activation.activations import Activations
from quorate.hosts.agents.model.lifecycle import Status
from quorate.hosts.node.host import Host
from quorate.hosts.node.runtime.runtime import Runtime


def _both[**P](first: Callable[P, None], second: Callable[P, None]) -> Callable[P, None]:
    """Combine two listeners, for an event that accepts only one."""

    def listener(*args: P.args, **kwargs: P.kwargs) -> None:
        first(*args, **kwargs)
        second(*args, **kwargs)

    return listener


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
        self._started: set[str] = set()
        """The steps and jobs that have begun, and that have no reason to begin again."""
        self._lost_agents: dict[str, object] = {}
        """The host on which each agent was lost, until the agent is active again."""
        self._passivations: dict[object, object] = {}
        """The passivations of each host that have been counted."""
        cluster.when_started.append(self._observe)
        for host in cluster.hosts.values():
            self._observe(host)

    @property
    def _is_routine(self) -> bool:
        """Whether nothing but deploys has disturbed the cluster."""
        return not (self.has_faults or self._world.coverage["a crash"])

    @property
    def _is_checked(self) -> bool:
        """Whether a deploy has begun, and must be invisible."""
        return self._is_routine and "a deploy" in self._world.coverage

    def _observe(self, host: Host) -> None:
        """Subscribe to the events of a host that has started."""
        runtime = host.runtime
        leases, activations = runtime.leases, runtime.agents.parts.activations
        leases.on_lost = _both(partial(self._on_lease_lost, runtime), leases.on_lost)
        activations.on_started = _both(self._on_agent_started, activations.on_started)
        activations.when_gone.append(partial(self._on_agent_gone, activations))
        self._passivations[host.id] = 0

    def _on_lease_lost(self, runtime: Runtime, lease: int, why: str) -> None:
        if why in (REVOKED, STOPPING, STOPPED):
            return
        for claim in runtime.claims.by_lease.get(lease, ()):
            if claim._token:  # pyright: ignore[reportPrivateUsage]
                self._world.reached(f"a lost {claim.kind}")
        for row in runtime.group.machine.names():
            if row.lease == lease:
                self._world.reached("a lost name")

    def _on_agent_gone(self, activations: Activations, activation: Activation) -> None:
        # The event gives no reason, but the host counts a passivation just before it.
        passivations = activations.statistics()["passivated_total"]
        if passivations != self._passivations[activation.host_id]:
            self._passivations[activation.host_id] = passivations
            self._world.reached("a passivation")
        elif activation.status not in (Status.MIGRATING, Status.GONE):  # moved or stopped
            self._lost_agents[activation.name] = activation.host_id

    def _on_agent_started(self, activation: Activation) -> None:
        if self._lost_agents.pop(activation.name, activation.host_id) != activation.host_id:
            self._world.reached("a failover")

    def on_begin(self, call: Call) -> None:
        """Count a step or a job that starts again. Under deploys alone, that is a violation."""
        if call.is_replayed:
            self._world.reached("a replayed run")
        if call.work_id in self._started:
            self._world.reached("a repeated step" if call.run else "a repeated job")
            if self._is_checked:
                self._world.find(f"{call.work_id} started twice")
        elif call.work_id:
            self._started.add(call.work_id)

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
                self._started.discard(call.work_id)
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
