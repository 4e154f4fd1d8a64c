"""Checks the invariants of agents that must hold at every moment.

Invariants:

- No host trusts a lease that the group has ended.
- A host's lookups match its copy of the group's state.
- An incarnation is active on at most one host.
- Every call ends by its deadline.
"""

from typing import Any

from quorate.chaos.selftest.subjects.agents.clients import Clients, agents_of
from quorate.chaos.selftest.subjects.agents.internals import lease_of
from quorate.chaos.virtual.invariants import check_activations
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World
from quorate.hosts.agents.model import envelope as wire

ENDING_S = 0.2
"""How long after its deadline a call may end."""


class AgentInvariants:
    """Observes all hosts without changing them."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._stood: dict[str, float] = {}
        """When each host was last seen paused."""
        self._over: dict[tuple[str, int], dict[tuple[int, int], bool]] = {}

    # --- messages ---------------------------------------------------------------------------------

    def on_message(self, machine: Machine, message: dict[str, Any]) -> None:
        """Record, for an arriving batch, which senders are known to be superseded."""
        group, over = (
            machine.live_host.runtime.group.machine,
            self._over.setdefault((machine.id, machine.lives), {}),
        )
        for parts in message.get("b", ()):
            inner = parts[3] if parts[0] == wire.FORWARD else parts
            if inner[0] <= wire.TELL and inner[6]:
                known = group.agent(inner[6])
                over[inner[1], inner[7]] = known is not None and known.epoch > inner[7]

    def was_over(self, process: tuple[str, int], message: int, epoch: int) -> bool:
        """Return whether a message's sender was known to be superseded when it arrived."""
        return self._over.get(process, {}).get((message, epoch), False)

    # --- leases -----------------------------------------------------------------------------------

    def on_lease_ended(self, lease: int) -> None:
        """Check that no host still trusts a lease whose end was just applied."""
        for machine in self._world.machines.values():
            if not machine.serves:
                continue
            held = lease_of(machine)
            if held.lease == lease and held.remaining_s > 0:
                self._world.find(
                    f"{machine.id} still trusts lease {lease} for {held.remaining_s:.3f} s more, "
                    "but the group has ended it"
                )

    # --- polling ----------------------------------------------------------------------------------

    def check(self, programs: Clients) -> None:
        """Check the invariants. Called ten times per virtual second."""
        serving = self._world.serving()
        for machine in serving:
            if not machine.awake:
                self._stood[machine.id] = self._world.now
            self._check_directory(machine, programs.names)
        check_activations(self._world)
        self._check_calls(programs)

    def _check_directory(self, machine: Machine, names: list[str]) -> None:
        """Check that lookups match the state that the host has applied."""
        for name in names:
            shown, known = (
                agents_of(machine).look(name),
                machine.live_host.runtime.group.machine.agent(name),
            )
            if (shown is None) != (known is None):
                self._world.find(
                    f"{machine.id} shows {name} as {shown}, but its state machine has {known}"
                )
            elif (
                shown is not None
                and known is not None
                and (shown.host, shown.epoch) != (known.host, known.epoch)
            ):
                self._world.find(
                    f"{machine.id} shows {name} on {shown.host} in epoch {shown.epoch}, but its "
                    f"state machine records {known.host} and epoch {known.epoch}"
                )

    def _check_calls(self, programs: Clients) -> None:
        """Check that every call ends by its deadline."""
        now = self._world.now
        for call in programs.open_calls:
            machine = self._world.machines[call.host]
            if now <= call.deadline + ENDING_S or not machine.awake:
                continue
            if self._stood.get(machine.id, 0.0) < call.called:
                self._world.find(
                    f"call {call.id} ({call.kind}, {call.name}) is still pending after its deadline"
                )
