"""The faults of the workload `attempts`: leader changes, restarts, clock jumps and poison work."""

import random
from contextlib import suppress

from quorate.chaos.selftest.subjects.attempts.history import History, Outage
from quorate.chaos.virtual.faults import cut
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Kind, Nemesis
from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError

JUMPS_S = (30.0, 3600.0, 30 * 86_400.0)
CLOCK_COOLDOWN_S = 3.0
"""A corrected clock still counts as wrong for this long, because the cluster may remember it."""
DOWNTIMES_S = (0.2, 1.0, 5.0)
FREEZE_S = 3.0
"""A watchdog kills a frozen process after this long."""


class Faults:
    """Injects faults, and records in the history when they affect hosts."""

    def __init__(self, world: World, history: History) -> None:
        self._world, self._history = world, history
        self._jumps: dict[str, float] = {}
        self._wrong_until: dict[str, float] = {}
        self._frozen: dict[str, int] = {}
        self.kinds: dict[str, Kind] = {
            "transfer_leader": self._transfer_leader,
            "crash_leader": self._crash_leader,
            "partition_leader": self._partition_leader,
            "restart_one": self._restart_one,
            "restart_all": self._restart_all,
            "crash_all": self._crash_all,
            "clock_jump": self._clock_jump,
        }

    def on_process(self, machine: Machine) -> None:
        """Keep a wrong clock wrong: the nemesis corrects it when it starts a host."""
        machine.hardware.repair()
        machine.hardware.jump(self._jumps.get(machine.id, 0.0))

    def calm(self) -> None:
        """Follow the nemesis, which corrected all clocks and also resumed frozen processes."""
        self._jumps.clear()
        for machine in self._world.machines.values():
            machine.hardware.repair()  # `on_process` has undone that for the hosts that it started
            if self._frozen.get(machine.id) == machine.lives:
                machine.pause()

    def wrong_clocks(self) -> list[str]:
        """Return the hosts whose wall clock is wrong, or was a moment ago."""
        return [host for host, until in self._wrong_until.items() if until > self._world.now]

    def poison(self, nemesis: Nemesis, machine: Machine, work: str, *, freeze: bool) -> None:
        """Kill or freeze the process that is running now, and restart it as a supervisor would."""
        queue, incarnation = self._world.queue, machine.incarnation
        nemesis.note(work, "freezes" if freeze else "kills", machine.id)
        lasts_s = FREEZE_S if freeze else 0.0
        self._outage(lasts_s + 0.5, cause=work)
        self._frozen[machine.id] = machine.lives
        machine.pause()

        def kill() -> None:
            if machine.incarnation is incarnation:
                nemesis.kill(machine)
                queue.after(0.5, lambda: nemesis.start(machine))

        queue.after(lasts_s, kill)

    def _outage(self, lasts_s: float, *, cause: str = "", orderly: bool = False) -> None:
        now = self._world.now
        self._history.outages.append(Outage(now, now + lasts_s, cause, orderly))

    def _serving(self) -> list[Machine]:
        return [machine for machine in self._world.serving() if machine.awake]

    def _transfer_leader(self, nemesis: Nemesis, rng: random.Random) -> None:
        leader = self._world.leader()
        others = [machine.id for machine in self._serving() if machine is not leader]
        if leader is None or leader.host is None or not others:
            return
        host, successor = leader.host, rng.choice(others)
        nemesis.note("transfer the leadership to", successor)

        async def transfer() -> None:
            with suppress(QuorateError):
                await host.transfer_leadership(successor)

        leader.spawn(transfer())

    def _partition_leader(self, nemesis: Nemesis, rng: random.Random) -> None:
        if (leader := self._world.leader()) is not None:
            lasts_s = rng.uniform(1.0, 3.0)
            self._outage(lasts_s)
            links = self._world.network.of(leader.id)
            cut(nemesis, rng, links, f"isolate {leader.id}", (lasts_s, lasts_s))

    def _crash_leader(self, nemesis: Nemesis, rng: random.Random) -> None:
        if (leader := self._world.leader()) is not None:
            self._crash(nemesis, rng, [leader], rng.uniform(0.1, 1.5))

    def _crash_all(self, nemesis: Nemesis, rng: random.Random) -> None:
        self._crash(nemesis, rng, self._world.running(), rng.choice(DOWNTIMES_S))

    def _crash(
        self, nemesis: Nemesis, rng: random.Random, machines: list[Machine], down_s: float
    ) -> None:
        nemesis.note("kill", "+".join(machine.id for machine in machines))
        self._outage(down_s + 0.5)
        for machine in machines:
            nemesis.crash(machine, down_s, down_s + 0.5, rng)

    def _restart_one(self, nemesis: Nemesis, rng: random.Random) -> None:
        if serving := self._serving():
            self._restart(nemesis, rng, rng.choice(serving), 0.2, hand_over=True)

    def _restart_all(self, nemesis: Nemesis, rng: random.Random) -> None:
        down_s, hand_over = rng.choice(DOWNTIMES_S), rng.random() < 0.5
        for machine in self._serving():
            self._restart(nemesis, rng, machine, down_s, hand_over=hand_over)
        if len(self._world.machines) > 1:
            # Handing work back needs a majority, so stopping all hosts may count as one crash.
            # It is counted at the takeover, for all work that was submitted until then.
            self._outage(down_s + 0.5)

    def _restart(
        self,
        nemesis: Nemesis,
        rng: random.Random,
        machine: Machine,
        down_s: float,
        *,
        hand_over: bool,
    ) -> None:
        host, incarnation, world = machine.live_host, machine.incarnation, self._world
        nemesis.note("stop", machine.id, "" if hand_over else "without a hand-over")
        began, outages = world.now, self._history.outages
        place = len(outages)
        self._outage(float("inf"), orderly=True)

        def end_process() -> None:
            if machine.incarnation is incarnation and host.state != "stopped":
                world.queue.after(0.05, end_process)
                return
            # The calm, or poison work, may have killed the process before it had stopped.
            orderly = host.state == "stopped"
            outages[place] = Outage(began, world.now + down_s + 0.5, orderly=orderly)
            if machine.incarnation is incarnation:
                nemesis.kill(machine)
                start_s = rng.uniform(down_s, down_s + 0.5)
                world.queue.after(0.0 if nemesis.over else start_s, lambda: nemesis.start(machine))

        machine.spawn(host.stop(hand_over=hand_over))
        end_process()

    def _clock_jump(self, nemesis: Nemesis, rng: random.Random) -> None:
        world = self._world
        machines = list(world.machines.values())
        machine = (world.leader() if rng.random() < 0.7 else None) or rng.choice(machines)
        wrong = {*self.wrong_clocks(), machine.id}
        if machine.id in self._jumps or len(wrong) > max(1, (len(machines) - 1) // 2):
            return
        seconds = rng.choice(JUMPS_S) * rng.choice((1, -1))
        lasts_s = rng.uniform(1.0, 8.0)
        nemesis.note("clock", machine.id, f"{seconds:+g} s for {lasts_s:.1f} s")
        self._jumps[machine.id] = seconds
        self._wrong_until[machine.id] = world.now + lasts_s + CLOCK_COOLDOWN_S
        machine.hardware.jump(seconds)
        if seconds > 0:
            periods = self._history.clocks_ahead.setdefault(machine.id, [])
            periods.append(Outage(world.now, world.now + lasts_s))

        def correct() -> None:
            del self._jumps[machine.id]
            machine.hardware.repair()

        nemesis.later(lasts_s, lasts_s, rng, correct)
