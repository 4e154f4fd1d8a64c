"""Forces replays: injects faults just before, during and just after the commits of runs."""

import random
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from quorate.chaos.selftest.programs.history import History
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError

SINGLE_HOST_KINDS = ("crash", "crash", "crash", "restart", "pause", "overload")
KINDS = (*SINGLE_HOST_KINDS, "crash-all", "pause", "partition", "partition", "partition")
RECOVERY_S = 4.0
"""After a fault is repaired, elections and leases may delay runs for this long."""
MOVE_S = 1.0
MOVE_TIMEOUT_S = 5.0
IN_FLIGHT_S = 0.004
FAULTS_PER_RUN_MAX = 4
STALLS_S = (3.0, 6.0, 10.0)
"""On both sides of the default timeout of a call, which is 5 s."""


@dataclass(slots=True)
class Fault:
    """A fault that may delay runs from `start` to `end`. If `agent` is set, only its runs."""

    start: float
    end: float
    text: str
    agent: str = ""


class Injector:
    """Injects the faults of one cluster.

    Args:
        share: The probability that a commit triggers a fault.
        start: Starts a host on a machine that has none.
    """

    def __init__(
        self, world: World, share: float, lease_s: float, start: Callable[[Machine], None]
    ) -> None:
        self._world = world
        self._share = share
        self._lease_s = lease_s
        self._start = start
        self._rng = random.Random(f"faults {world.seed}")
        self._stall_rng = random.Random(f"stalls {world.seed}")
        # A stall excuses late timers, so some clusters have none.
        self._stall_share = share * self._stall_rng.choice((0, 0.5, 1, 1))
        self._triggered: Counter[str] = Counter()
        self._busy_until = 0.0
        self.faults: list[Fault] = []
        self.counts: Counter[str] = Counter()

    def on_commit(self, history: History, what: str, *, done: bool) -> None:
        """Perhaps inject a fault on the caller's host, which begins or has finished a commit."""
        rng = self._rng
        if rng.random() >= self._share / 2 or self._triggered[history.run_id] >= FAULTS_PER_RUN_MAX:
            return
        machine = history.machine()
        delay_s = 0.0 if done else rng.choice((0.0, rng.uniform(0, IN_FLIGHT_S)))
        when = "after" if done else "during" if delay_s else "before"
        cause = f"{when} the commit of {what}"
        self._world.queue.after(delay_s, lambda: self._inject(history, machine, cause))

    def on_call(self) -> None:
        """Perhaps stall some or all hosts while a call is in flight, even during another fault."""
        world, rng = self._world, self._stall_rng
        if rng.random() >= self._stall_share:
            return
        names = rng.sample(list(world.machines), rng.randint(1, len(world.machines)))
        delay_s, seconds = rng.uniform(0, IN_FLIGHT_S), rng.choice(STALLS_S)
        for name in names:
            world.queue.after(delay_s, world.machines[name].pause)
            world.queue.after(seconds, world.machines[name].resume)
        self.counts["stall"] += 1
        self.faults.append(Fault(world.now, world.now + seconds + RECOVERY_S, f"stall of {names}"))

    def _inject(self, history: History, machine: Machine, cause: str) -> None:
        world, now = self._world, self._world.now
        others = [one for one in world.machines if one != machine.id]
        if not machine.awake or not machine.running:
            return
        # One host fault at a time, so that the cluster makes progress.
        if now >= self._busy_until:
            kind = self._rng.choice(KINDS if others else SINGLE_HOST_KINDS)
            fault = Fault(now, float("inf"), f"{kind} of {machine.id}, {cause}")
            self._busy_until = float("inf")
            self._break(kind, machine, lambda: self._on_repaired(fault))
        elif others and self._rng.random() < 0.4:
            kind, target = "move", self._rng.choice(others)
            fault = Fault(now, now + MOVE_TIMEOUT_S, f"move to {target}, {cause}", history.agent)
            machine.spawn(self._move(machine, target, fault))
        else:
            kind = "agent restart"
            fault = Fault(now, now + MOVE_S, f"restart of the agent, {cause}", history.agent)
            machine.loop.run(lambda: _restart_agent(machine, history.agent))
        self._triggered[history.run_id] += 1
        self.counts[kind] += 1
        self.faults.append(fault)

    def _on_repaired(self, fault: Fault) -> None:
        fault.text += f" (repaired at {self._world.now:.3f})"
        fault.end = self._world.now + RECOVERY_S
        self._busy_until = self._world.now + self._rng.choice((0.3, 1.0, 1.5, 2.0, 10.0))

    async def _move(self, machine: Machine, target: str, fault: Fault) -> None:
        with suppress(QuorateError):
            await machine.live_host.agents.move(fault.agent, target, timeout=MOVE_TIMEOUT_S)
            fault.end = self._world.now + MOVE_S

    def _break(self, kind: str, machine: Machine, repaired: Callable[[], None]) -> None:
        world, rng = self._world, self._rng
        everyone = list(world.machines.values())
        outage_s = self._lease_s * rng.choice((0.5, 0.9, 1.1, 2.0, 3.0))

        def repair() -> None:
            world.network.heal()
            for one in everyone:
                one.resume()
                if one.incarnation is None:
                    self._start(one)
            repaired()

        if kind in ("crash", "crash-all"):
            for one in everyone if kind == "crash-all" else [machine]:
                one.kill()
            world.queue.after(rng.choice((0.02, 0.3, outage_s)), repair)
        elif kind == "restart":
            machine.spawn(self._stop(machine, repair))
        elif kind == "pause":
            machine.pause()
            world.queue.after(outage_s, repair)
        elif kind == "partition":
            notice_s = rng.choice((0.0, 0.3, 2.0))
            world.network.block_all(world.network.of(machine.id), notice_s)
            world.queue.after(outage_s, repair)
        else:
            world.queue.after(max(map(self._stutter, everyone)), repair)

    async def _stop(self, machine: Machine, repair: Callable[[], None]) -> None:
        await machine.live_host.stop()
        self._world.queue.after(0.01, machine.kill)
        self._world.queue.after(0.05, repair)

    def _stutter(self, machine: Machine) -> float:
        """Pause a host repeatedly, as an overloaded machine does. Return how long that takes."""
        at_s = 0.0
        for _ in range(3):
            self._world.queue.after(at_s, machine.pause)
            at_s += self._lease_s * self._rng.uniform(0.3, 1.3)
            self._world.queue.after(at_s, machine.resume)
            at_s += self._rng.uniform(0.002, 0.2)
        return at_s


def _restart_agent(machine: Machine, name: str) -> None:
    """Restart an agent under a new epoch, as its supervisor would."""
    engine = machine.live_host.runtime.agents
    if (activation := engine.live.get(name)) is not None:
        engine.parts.restarts.restart(activation, "an injected fault")
