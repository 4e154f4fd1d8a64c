"""Applies the agents' partition policies on a host that cannot reach a majority.

Invariants: an agent that continues without the Raft group marks every reply as degraded and makes
no strong writes. When the partition heals, only the group's binding counts, and a report records
what the minority side did. A paused agent gives its callers a definite error instead of silence.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from quorate.core.errors import Partitioned
from quorate.hosts.agents.model.names import home_of
from quorate.hosts.agents.model.start_spec import spec_of
from quorate.hosts.agents.partition import policy as policies

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.context import AgentContext

REPORTS_KEPT: Final = 1000


class MinorityReport(NamedTuple):
    """An agent that answered on a side without a majority. The admin API shows this name."""

    name: str
    policy: str
    host: str
    """The host without a majority that answered."""
    epoch: int
    """The agent's epoch on that host."""
    since: float
    until: float
    """`since` and `until` are Unix timestamps."""
    turns: int
    """How many turns it ran there."""
    wrote: bool
    """Whether some of them changed state: eventual and CRDT updates, which are merged."""
    present_host: str
    """The agent's current host. Empty if the agent is dead."""
    present_epoch: int


class _DetachedActivation:
    """An activation that continues without the Raft group."""

    __slots__ = ("activation", "since", "stands_in", "turns_before", "writes_before")

    def __init__(self, activation: Activation, since: float, *, stands_in: bool) -> None:
        self.activation = activation
        self.since = since
        self.turns_before = activation.turns
        self.writes_before = activation.commits
        self.stands_in = stands_in
        """Whether it is not the group's binding, so that it must end after the partition."""

    def continue_report(self, earlier: _DetachedActivation) -> None:
        """Count the work of an activation that ended earlier in the same partition."""
        self.since = earlier.since
        self.turns_before -= earlier.activation.turns - earlier.turns_before
        self.writes_before -= earlier.activation.commits - earlier.writes_before


@dataclass(eq=False, repr=False)
class Minority:
    """The partition handling of one host. `check` is called a few times a second."""

    context: AgentContext
    parts: AgentParts

    def __post_init__(self) -> None:
        self._detached: dict[str, _DetachedActivation] = {}
        self._former_hosts: dict[str, str] = {}
        """Name -> its host when the partition began, for agents that were placed again since."""
        self.kept: deque[MinorityReport] = deque(maxlen=REPORTS_KEPT)

    def policy_of(self, record: AgentRecord) -> str:
        cls = self.parts.classes.get(record.kind)
        of_class = "pause_minority" if cls is None else cls.cls.partition
        return spec_of(record.spec).partition or of_class

    # --- losing the majority ----------------------------------------------------------------------

    def check(self) -> None:
        """Check whether this host has lost or regained the majority, and update its agents."""
        if self.parts.lease.valid() or not self.context.cut_off():
            if self._detached or self._former_hosts:
                self._meet()
            return
        for activation in list(self.parts.activations.live.values()):
            if home_of(activation.name) is not None or activation.degraded:
                continue
            policy = activation.spec.partition or activation.cls.cls.partition
            if policy != "pause_minority":
                self._go_on(activation, policy, stands_in=False)
            else:
                self._refuse_waiting(activation)

    def _go_on(self, activation: Activation, policy: str, *, stands_in: bool) -> None:
        wall = self.context.group.clock.wall()
        detached = _DetachedActivation(activation, wall, stands_in=stands_in)
        if (earlier := self._detached.get(activation.name)) is not None:
            detached.continue_report(earlier)
        self._detached[activation.name] = detached
        activation.degraded = True
        activation.read_only = policy != "split_brain"
        activation.nudge()

    def _refuse_waiting(self, activation: Activation) -> None:
        """Fail the waiting asks of a paused agent with `Partitioned`."""
        for message in list(activation.queue):
            if message.kind == "ask" and not message.ended:
                activation.mailbox.remove(message)
                message.fail(
                    Partitioned(
                        f"agent {activation.name!r} is paused: its host {self.context.host_id!r} "
                        "cannot reach a majority; the message was not handled"
                    )
                )

    def before_changes(self, changes: Iterable[Change]) -> None:
        """Remember the agents' hosts, so that calls on this side stay with the running instance."""
        if self.context.cut_off():
            for name, _, _ in changes:
                if (record := self.parts.directory.cached(name)) is not None:
                    self._former_hosts.setdefault(name, record.host)

    def outlasts(self, activation: Activation, record: AgentRecord) -> bool:
        """Return whether an activation continues although the majority has placed its agent again.

        It keeps its epoch, so that its turn markers and dots differ from those of the new host.
        """
        if not (activation.degraded and activation.life == record.life and self.context.cut_off()):
            return False
        self._detached[activation.name].stands_in = True
        return True

    def stand_in(self, record: AgentRecord) -> str | None:
        """Return the host on the minority side that answers for an agent.

        Returns None if the agent's policy is to pause, or if no reachable host can run it.
        """
        if not self.context.cut_off() or self.policy_of(record) == "pause_minority":
            return None
        able = [
            row.id
            for row in self.parts.hosts.last_rows()
            if record.kind in row.classes and self.context.reaches(row.id)
        ]
        if self.parts.classes.get(record.kind) is not None:
            able.append(self.context.host_id)
        return policies.stand_in(
            record.name, self._former_hosts.get(record.name, record.host), able
        )

    def activation_for(self, record: AgentRecord) -> Activation | None:
        """Return the activation that answers here without a majority, or None.

        The sender's choice of this host counts, because the two may know different placements.
        """
        if self.parts.lease.valid() or self.stand_in(record) is None:
            return None
        here = self.parts.activations.live.get(record.name)
        if here is None and self.parts.classes.get(record.kind) is not None:
            here = self.parts.activations.activate(record._replace(status="placed"))
            self._go_on(here, self.policy_of(record), stands_in=True)
        return here

    # --- regaining the majority -------------------------------------------------------------------

    def on_held(self) -> None:
        """Return agents to normal operation if the lease survived, so that no host took over."""
        lease = self.parts.lease.lease
        for name, one in list(self._detached.items()):
            if not one.stands_in and one.activation.record.lease == lease:
                del self._detached[name]
                one.activation.degraded = one.activation.read_only = False
                one.activation.nudge()
        self._meet()

    def _meet(self) -> None:
        """After a partition, end and report the activations that are no longer bound here."""
        if self.context.cut_off():
            return
        self._former_hosts.clear()
        lease = self.parts.lease.lease
        for name, one in list(self._detached.items()):
            activation = one.activation
            if not one.stands_in and lease and activation.record.lease == lease:
                continue  # it is not yet known whether the lease survived
            del self._detached[name]
            self._report(one)
            if self.parts.activations.live.get(name) is activation:
                activation.degraded = activation.read_only = False
                self.parts.activations.lose(activation)

    def _report(self, one: _DetachedActivation) -> None:
        activation = one.activation
        now = self.parts.directory.lookup(activation.name)
        self.kept.append(
            MinorityReport(
                activation.name,
                activation.spec.partition or activation.cls.cls.partition,
                self.context.host_id,
                activation.epoch,
                one.since,
                self.context.group.clock.wall(),
                activation.turns - one.turns_before,
                activation.commits > one.writes_before,
                "" if now is None else now.host,
                0 if now is None else now.epoch,
            )
        )

    def statistics(self) -> dict[str, object]:
        return {"apart": len(self._detached), "reports": len(self.kept)}
