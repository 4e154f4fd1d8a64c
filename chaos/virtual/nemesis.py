"""The simulator's nemesis, which injects faults according to a schedule.

The schedule is drawn from the seed before the run, and each fault has its own random generator. A
run can therefore be repeated without some faults, and the others still make the same choices. The
faults themselves are in `faults.py`.
"""

import random
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, Protocol

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World


@dataclass(frozen=True, slots=True)
class FaultSpec:
    """One scheduled fault. `seed` initialises its random generator."""

    at_s: float
    kind: str
    seed: int


Kind = Callable[["Nemesis", random.Random], object]
OnDisk = Literal["wiped", "copied", "put back"]


class FaultListener(Protocol):
    """The hooks of a `Subject` that faults call."""

    def on_process(self, machine: Machine) -> None: ...
    def on_killed(self, machine: Machine) -> None: ...
    def on_disk(self, machine: Machine, what: OnDisk) -> None: ...
    def on_new_group(self) -> None: ...


def plan(seed: object, kinds: Sequence[str], per_s: float, seconds: float) -> tuple[FaultSpec, ...]:
    """Draw a fault schedule that lasts `seconds`, with about `per_s` faults per second."""
    rng = random.Random(f"nemesis {seed}")
    faults: list[FaultSpec] = []
    at_s = rng.expovariate(per_s)
    while at_s < seconds and kinds:
        faults.append(FaultSpec(at_s, rng.choice(kinds), rng.getrandbits(32)))
        at_s += rng.expovariate(per_s)
    return tuple(faults)


class Nemesis:
    """Injects scheduled faults into `world`. `kinds` maps each fault's name to its function."""

    def __init__(
        self,
        world: World,
        faults: Sequence[FaultSpec],
        kinds: Mapping[str, Kind],
        listeners: Sequence[FaultListener] = (),
    ) -> None:
        self.world, self._faults, self._kinds = world, faults, kinds
        self.listeners = listeners
        self.over = False
        self.counts: dict[str, int] = {}
        self.out: set[str] = set()
        """Machines that must stay down, and that `revive` does not start."""
        self._loser = ""
        """The only machine that may lose its disk in this run, so that enough copies survive."""

    def begin(self) -> None:
        """Start the schedule."""
        for fault in self._faults:
            self.world.queue.after(fault.at_s, lambda fault=fault: self._strike(fault))

    def _strike(self, fault: FaultSpec) -> None:
        if not self.over:
            self.counts[fault.kind] = self.counts.get(fault.kind, 0) + 1
            self._kinds[fault.kind](self, random.Random(fault.seed))

    def calm(self) -> None:
        """Stop injecting faults, and repair all active ones."""
        self.over = True
        world = self.world
        world.transcript.note("calm")
        world.network.heal()
        for machine in world.machines.values():
            model = machine.disk.model
            model.full = model.failing = False
            model.latency_max_s = min(model.latency_max_s, 0.03)
            machine.hardware.repair()
            machine.resume()
            if machine.id not in self.out:
                self.revive(machine)

    # --- helpers for faults -----------------------------------------------------------------------

    def later(
        self, low_s: float, high_s: float, rng: random.Random, act: Callable[[], object]
    ) -> None:
        """Run `act` after a random delay, unless `calm` is called first."""
        after_s = rng.uniform(low_s, high_s)
        self.world.queue.after(after_s, lambda: None if self.over else act())

    def note(self, *words: object) -> None:
        self.world.transcript.note("nemesis:", *words)

    def start(self, machine: Machine) -> None:
        """Start a process on `machine` if it has none."""
        if machine.incarnation is None and machine.id not in self.out:
            self.world.transcript.note(machine.id, "starts")
            machine.reset_fast_clock()
            machine.start()
            for listener in self.listeners:
                listener.on_process(machine)

    def kill(self, machine: Machine) -> None:
        """Kill the process on `machine` if it has one."""
        if machine.incarnation is not None:
            for listener in self.listeners:
                listener.on_killed(machine)
            machine.kill()

    def crash(self, machine: Machine, low_s: float, high_s: float, rng: random.Random) -> None:
        """Kill the process on `machine`, and start another after a random delay."""
        self.kill(machine)
        self.later(low_s, high_s, rng, lambda: self.start(machine))

    def pause(self, machine: Machine) -> None:
        """Pause the process on `machine`."""
        self.note("pause", machine.id)
        machine.pause()

    def revive(self, machine: Machine) -> None:
        """Ensure that a host runs on `machine`, replacing one that has stopped itself."""
        if machine.incarnation is not None and not machine.running:
            self.kill(machine)
        self.start(machine)

    def victim(self, rng: random.Random) -> Machine | None:
        """Choose a machine that is running and not paused."""
        awake = [machine for machine in self.world.running() if machine.awake]
        return rng.choice(awake) if awake else None

    def loser(self, rng: random.Random) -> Machine | None:
        """Return the machine that may lose its disk, or None while there are only two voters."""
        if any(
            len(machine.live_host.configuration.voters) == 2 for machine in self.world.serving()
        ):
            return None
        self._loser = self._loser or rng.choice(list(self.world.machines))
        return self.world.machines[self._loser]

    def wipe(self, machine: Machine) -> None:
        """Erase the disk of a stopped machine."""
        machine.disk.wipe(machine.rng)
        for listener in self.listeners:
            listener.on_disk(machine, "wiped")

    def copy(
        self, machine: Machine, *, detectable: bool = True, stores_only: bool = False
    ) -> Callable[[], None]:
        """Copy the files of a stopped machine. The returned function puts the copy in their place.

        Args:
            detectable: Whether the host can tell the copy from the original files.
            stores_only: Put back only the stores, and keep the group's log and state.
        """
        files = machine.disk.copy()
        if detectable:
            files.mark = f"a copy of {self.world.now}"
        for listener in self.listeners:
            listener.on_disk(machine, "copied")

        def put_back() -> None:
            machine.disk = machine.disk.with_stores_of(files) if stores_only else files
            for listener in self.listeners:
                listener.on_disk(machine, "put back")

        return put_back
