"""The nemesis of a `VirtualCluster`, whose hosts share one event loop with the test."""

import random
from collections.abc import Callable, Mapping, Sequence

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import FaultSpec, Kind, Nemesis
from quorate.chaos.virtual.world import World


class SharedNemesis(Nemesis):
    """A nemesis that spares the test's host, and whose repairs do not end longer faults."""

    def __init__(
        self,
        world: World,
        faults: Sequence[FaultSpec],
        kinds: Mapping[str, Kind],
        deploy: Callable[[random.Random], None],
    ) -> None:
        super().__init__(world, faults, kinds)
        self.deploy = deploy
        self.spared = list(world.machines)[:1]
        """The test's host, followed by the host that a deploy is replacing."""
        self.chosen: dict[object, Callable[[], object]] = {}
        """The test's own faults, by link or host, as functions that inject them again."""
        self.lease_victim: tuple[str, Callable[[], object]] | None = None
        """The host that is losing a lease, and the function that injects its fault again."""
        self.next_lease_loss_s = 0.0

    def may_stop(self, host_id: str) -> bool:
        """Return whether a fault may kill or pause a host."""
        return host_id not in (*self.spared, *(self.lease_victim or ()))

    def pause(self, machine: Machine) -> None:
        if self.may_stop(machine.id):
            super().pause(machine)

    def kill(self, machine: Machine) -> None:
        if self.may_stop(machine.id):
            super().kill(machine)

    def later(
        self, low_s: float, high_s: float, rng: random.Random, act: Callable[[], object]
    ) -> None:
        super().later(low_s, high_s, rng, lambda: (act(), self._keep_long_faults()))

    def calm(self) -> None:
        self.lease_victim = None
        super().calm()
        self._keep_long_faults()

    def _keep_long_faults(self) -> None:
        for inject in self.chosen.values():
            inject()
        if self.lease_victim:
            self.lease_victim[1]()
